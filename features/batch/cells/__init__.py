"""Packs the tail cells of many entities at once, with the same bytes as ``EntityState.pack``."""
