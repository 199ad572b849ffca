"""Erasures as standing rules: which keys were erased, and which rows must therefore stay out."""
