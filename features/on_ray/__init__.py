"""Runs the feature store's ingestion, joins and full loads on Ray."""
