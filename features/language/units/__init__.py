"""Unit inference and conversion for durations in expressions.

The engines operate on plain numbers: time differences are in seconds and durations are in
microseconds. This pass infers each node's unit and inserts a conversion wherever the two are mixed.
It is idempotent and leaves other expressions, and their fingerprints, unchanged.

An expression is rejected only if it is certainly wrong. If its correctness depends on a column's
unit, it is evaluated as written and a warning is reported.
"""
