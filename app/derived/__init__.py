"""Runs the derivation of tables: order, locks, quotas and Ray jobs."""
