"""Runs the fine-tuning of a language model."""
