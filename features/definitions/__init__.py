"""Definitions that users write, their fingerprints, and their resolution into a plan."""
