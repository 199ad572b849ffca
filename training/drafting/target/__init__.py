"""Describes the main table: its label, and whom or what its rows are about."""
