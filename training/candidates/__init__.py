"""Finds a recommender's candidates in the lake, for training, batches and the served index."""
