"""Traces columns through derived tables, back to the tables that were loaded."""
