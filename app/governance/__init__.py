"""Governance: API keys, the audit log, quotas and erasure."""
