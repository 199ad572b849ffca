"""The single writer of the catalog and the registry, and the plans that it applies."""
