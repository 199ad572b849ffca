"""Writes the audit log entries of changes that leave no new resource or model version."""
