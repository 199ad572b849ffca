"""Trains a model for each value of ``partition_by``, and keeps those that beat the global model."""
