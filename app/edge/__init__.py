"""Predictions outside the cluster: ``tondo.load`` and ``tondo serve``."""
