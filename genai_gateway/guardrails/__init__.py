"""Guardrail policies that scan and redact requests and responses."""
