"""Serving: deployments, what tests them, and replicas outside the platform."""
