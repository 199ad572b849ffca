"""Finds the keys that connect tables, and the path by which each one is joined."""
