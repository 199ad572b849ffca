"""Backtests: trains a model at past dates on the data known then, and scores the next period."""
