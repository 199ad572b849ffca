"""Describes columns and tables: their statistics, ids and times."""
