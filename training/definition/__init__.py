"""Validates and identifies a model's definition, without reading data."""
