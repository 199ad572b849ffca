"""Computes labels with the point-in-time join, and decides which of them are complete."""
