"""Serves several versions of a model side by side, for rollouts and experiments."""
