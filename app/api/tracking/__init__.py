"""Hosts an MLflow tracking server for scripts that use the MLflow client."""
