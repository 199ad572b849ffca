"""Loads project directories, and plans, applies and undoes their changes."""
