"""Tondo components and baselines that the benchmarks run in separate processes."""
