"""Custom-code models, each of which runs in a dedicated process.

``estimator.py`` and ``saved.py`` are copied into packages. Any edit to them, even to a comment,
changes package digests, so existing versions could no longer be rebuilt.
"""
