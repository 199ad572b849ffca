"""Alerts: checks, history, silences, and delivery to receivers."""
