"""Routing, retries, timeouts and connection handling for upstream model servers."""
