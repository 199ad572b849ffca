"""Enforces budgets and rate limits using model prices, reservations and a usage ledger."""

from tondo.genai_gateway.money.ledger import Batch, Grant, Ledger, Meter

__all__ = ["Batch", "Grant", "Ledger", "Meter"]
