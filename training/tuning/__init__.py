"""Hyperparameter search: runs many trials on the same data and picks the best."""
