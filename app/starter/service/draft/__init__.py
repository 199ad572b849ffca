"""Drafts a project from the tables of a user: what to predict, from which features."""
