"""Generates the files for running Tondo on Kubernetes from an installation's settings."""
