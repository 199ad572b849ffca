"""The results of a replay."""
