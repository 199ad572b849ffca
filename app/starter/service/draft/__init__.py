"""Drafts a project from the user's tables by choosing the label, features and split."""
