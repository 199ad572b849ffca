"""Drafts a project from the user's tables. ``project.py`` runs the stages, a folder each."""
