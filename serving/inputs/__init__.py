"""Parses request fields, tensors and tables, and validates them against a model's plan."""
