"""Deployments: validation, rollouts, dedicated replicas, and requests to served models."""
