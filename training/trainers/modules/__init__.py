"""Trains a PyTorch module that the user wrote, and turns it into a model that can be served."""
