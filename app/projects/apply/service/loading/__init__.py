"""Loads and validates a project's Python and YAML files."""
