"""Warnings about definitions that are valid but likely to be mistakes."""
