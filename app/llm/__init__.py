"""Manages the GenAI Gateway: its keys, spending, prompts, batches and evaluations."""
