"""Logs predictions and their feature values to the lake."""
