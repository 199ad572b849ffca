"""Moves a running platform to a new Ray cluster on the same servers, while both serve."""
