"""Metrics of a model, by split and segment, with their margins of error."""
