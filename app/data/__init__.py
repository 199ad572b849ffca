"""Data: features, streams, derived tables, and finding them."""
