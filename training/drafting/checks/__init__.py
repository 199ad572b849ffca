"""Checks of a finished draft. Each is a function that yields findings."""
