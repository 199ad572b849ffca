"""Monitoring: the health of models and of the platform, and its alerts."""
