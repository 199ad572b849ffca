"""The framework for declaring, authorizing, auditing and running operations."""
