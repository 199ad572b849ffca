"""The control API: the CLI's operations over HTTP, with role-based access control."""
