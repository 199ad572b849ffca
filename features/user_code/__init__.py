"""Captures users' Python code, and runs it in separate processes."""
