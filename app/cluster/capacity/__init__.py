"""Estimates the nodes and storage that a workload needs, from ``tondo bench`` results."""
