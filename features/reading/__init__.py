"""Reads rows from CSV, JSON, Parquet, Arrow and spreadsheet files."""
