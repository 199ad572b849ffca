"""Keeps a replica up to date with a platform."""
