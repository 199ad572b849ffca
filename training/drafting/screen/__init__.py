"""Decides which columns and linked rows are known when a prediction is made."""
