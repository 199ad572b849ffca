"""Writes the project's files, and the report on them."""
