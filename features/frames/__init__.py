"""Reads in-memory data: pandas and Polars frames, Arrow tables, lists and dictionaries.

Neither pandas nor Polars is imported here; their objects are recognized by their classes.
"""
