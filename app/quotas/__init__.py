"""Limits on the resources, data and training time of projects."""
