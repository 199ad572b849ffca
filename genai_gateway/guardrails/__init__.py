"""Guardrail policies that scan and redact requests and responses."""

from tondo.genai_gateway.guardrails.policy import Policy, Step, read_policy

__all__ = ["Policy", "Step", "read_policy"]
