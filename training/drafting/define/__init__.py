"""Turns a draft into definitions and a model."""
