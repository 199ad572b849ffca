"""Benchmarks ``tondo init --data`` on public problems, beside LightGBM and a naive rule.

Usage: ``python -m tondo.examples.bench.init --help``
"""
