"""Answers requests for the best ``k`` items."""
