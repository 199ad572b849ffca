"""Runs the parts of a training that read its rows on nodes that do not have the home."""
