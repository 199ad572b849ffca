"""Shared system utilities for time, files, processes and servers."""
