"""Backs up the Tondo home directory while the platform runs, and restores it."""
