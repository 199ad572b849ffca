"""Writes definitions and models as a project's Python files. ``project_code.py`` starts it."""
