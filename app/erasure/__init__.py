"""Erases all data about one entity and records a proof of erasure."""
