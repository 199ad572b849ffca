"""Matches a column's strings against a regular expression."""

from __future__ import annotations

from functools import lru_cache

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.language.patterns import Pattern

_MAX_TEXTS_IN_PYTHON = 5_000
_compile = lru_cache(maxsize=64)(Pattern)


def match_texts(texts: pa.Array, pattern: str) -> pa.Array:
    r"""Returns whether the RE2 pattern occurs in each string, like ``match_substring_regex``.

    Arrow compiles the pattern on every call. With ``\pL``, the class of all letters, that takes as
    long as matching thousands of strings in Python.
    """
    if r"\pL" not in pattern or len(texts) > _MAX_TEXTS_IN_PYTHON:
        return pc.match_substring_regex(texts, pattern)
    matches = _compile(pattern).matches
    return pa.array([None if t is None else matches(t) for t in texts.to_pylist()], pa.bool_())
