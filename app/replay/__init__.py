"""Replays logged requests: reproduces their predictions, and compares them with a candidate."""
