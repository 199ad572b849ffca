"""Requests that are ready at the same time, and share the work of their predictions."""
