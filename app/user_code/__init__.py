"""Stores, uploads and authorizes the code in feature definitions."""
