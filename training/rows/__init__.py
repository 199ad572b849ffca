"""Reads, labels, samples and weights the rows that a model learns from."""
