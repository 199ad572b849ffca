"""Online backup and restore of a home."""
