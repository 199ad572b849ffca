"""Copies of online views, for model files and followers."""
