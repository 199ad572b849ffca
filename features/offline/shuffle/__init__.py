"""Regroups and samples rows that do not fit in memory."""
