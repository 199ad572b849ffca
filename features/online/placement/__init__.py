"""Spreads views over several online stores, and moves them without downtime."""
