"""Loads a project's Python and YAML files, and finds mistakes in them."""
