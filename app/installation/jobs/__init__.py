"""Support for Ray jobs and background operations."""
