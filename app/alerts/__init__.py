"""Alerts: the checks that raise them, their record, silences, and delivery to receivers."""
