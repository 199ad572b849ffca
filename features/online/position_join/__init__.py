"""Joins features to logged requests from exactly the events that the online store had for each."""
