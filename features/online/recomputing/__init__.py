"""Recomputes served values from the lake, for consistency checks and replays."""
