"""Matches a column's strings against a regular expression."""

from __future__ import annotations

import pyarrow as pa
import pyarrow.compute as pc

_ASCII_CLASSES = {r"[\pL": "[A-Za-z", r"\pL": "[A-Za-z]", r"\PL": "[^A-Za-z]"}


def match_texts(texts: pa.Array, pattern: str) -> pa.Array:
    r"""Returns whether the RE2 pattern occurs in each string, like ``match_substring_regex``.

    Arrow compiles the pattern on every call. With ``\pL``, the class of all letters, that takes as
    long as matching thousands of strings, so ASCII strings get a smaller class. Within brackets,
    ``\pL`` must come first.
    """
    if not pc.string_is_ascii(texts).false_count:
        for letters, ascii_letters in _ASCII_CLASSES.items():
            pattern = pattern.replace(letters, ascii_letters)
    return pc.match_substring_regex(texts, pattern)
