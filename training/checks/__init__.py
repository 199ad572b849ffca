"""Findings about a trained model. ``candidate`` lists the checks."""
