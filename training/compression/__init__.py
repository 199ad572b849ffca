"""Builds cheaper variants of a trained model and compares them with the original."""
