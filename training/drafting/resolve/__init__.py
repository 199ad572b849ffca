"""Resolves the options to tables and columns."""
