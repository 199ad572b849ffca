"""Benchmarks, each compared with its baseline in the same run."""
