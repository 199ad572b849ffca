"""Measures client-visible availability at each node's HAProxy."""
