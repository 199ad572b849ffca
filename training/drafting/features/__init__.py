"""Chooses the request's inputs and the features of each entity's history."""
