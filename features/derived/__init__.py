"""Derived tables: sources that are computed from other sources with SQL or Ray Data."""
