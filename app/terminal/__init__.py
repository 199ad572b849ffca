"""Shared CLI helpers: output formats, progress bars and common options."""
