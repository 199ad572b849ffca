"""Response types for routes defined by the control API itself."""
