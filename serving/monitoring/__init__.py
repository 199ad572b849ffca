"""Prediction service metrics and feature drift detection."""
