"""Reads the user's files into typed tables."""
