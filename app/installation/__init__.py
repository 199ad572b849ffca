"""Installation settings, the home directory layout and storage backend selection."""
