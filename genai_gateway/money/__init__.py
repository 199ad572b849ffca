"""Enforces budgets and rate limits using model prices, reservations and a usage ledger."""
