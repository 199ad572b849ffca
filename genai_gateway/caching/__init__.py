"""A response cache, isolated per project."""
