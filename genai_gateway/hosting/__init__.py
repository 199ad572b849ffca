"""Runs open models on inference servers, and makes them routes of the gateway."""
