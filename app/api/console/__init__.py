"""The web console, which shares its handlers and roles with the control API."""
