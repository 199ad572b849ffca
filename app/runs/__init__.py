"""Training runs and hyperparameter searches."""
