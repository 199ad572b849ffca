"""Vectorized point-in-time join of features onto a spine."""
