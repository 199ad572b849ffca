"""Findings about loaded rows, stored rows and the results of joins."""
