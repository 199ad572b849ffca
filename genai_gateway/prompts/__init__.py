"""Versioned, typed prompt templates and tools for evaluating them."""
