"""Audit logging for changes that do not create a resource or model version."""
