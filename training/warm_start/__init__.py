"""Continues the training of a registered version: its model, its encoding and the rows it knows."""
