"""Measures availability at the front door: each node's HAProxy, which sees what clients see."""
