"""Gives each table its event time and unambiguous ids, and removes repeated rows."""
