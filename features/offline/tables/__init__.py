"""Reads, writes and maintains the files of lake tables."""
