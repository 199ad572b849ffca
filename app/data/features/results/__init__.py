"""Result types for feature data, training set and lake operations."""
