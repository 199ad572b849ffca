"""Finds the value that a misspelled string probably refers to."""

from __future__ import annotations

import re
from difflib import SequenceMatcher

import pyarrow as pa
import pyarrow.compute as pc

MATCHERS = {
    "eq": pc.equal,
    "contains": pc.match_substring,
    "starts_with": pc.starts_with,
    "ends_with": pc.ends_with,
}
"""Maps comparison operators to Arrow compute functions."""
_MAX_CATEGORIES = 1_000
_MIN_SIMILARITY = 0.85
"""The typo threshold. Allows one wrong letter in seven or one missing letter in four."""


def find_similar_value(op: str, text: str, values: pa.Array) -> str | None:
    """Returns a value that matches ``text`` except for case, separators or a typo, or None."""
    normalized_values, word = _normalize(values), _normalize(pa.array([text]))[0].as_py()
    if not word:
        return None
    index = pc.index(MATCHERS[op](normalized_values, word), True).as_py()
    if index >= 0:
        return str(values[index].as_py())
    if len(values) > _MAX_CATEGORIES:
        return None
    for value, candidate in zip(values.to_pylist(), normalized_values.to_pylist(), strict=True):
        words = [] if op == "eq" else re.findall(r"[^\W_]+", value.lower()[:200])
        if any(_is_misspelling(word, part) for part in (candidate, *words)):
            return str(value)
    return None


def _is_misspelling(text: str, word: str) -> bool:
    if text == word or abs(len(text) - len(word)) > max(2, len(text) // 3):
        return False
    if re.sub(r"\D", "", text) != re.sub(r"\D", "", word):
        return False  # different digits mean a different code, not a typo
    has_same_letters = sorted(text) == sorted(word) or _consonants(text) == _consonants(word)
    if has_same_letters and min(len(text), len(word)) >= 4 and text[0] == word[0]:
        return True
    return SequenceMatcher(None, word, text).ratio() >= _MIN_SIMILARITY


def _consonants(word: str) -> str:
    return re.sub("[aeiouy]", "", word)


def _normalize(strings: pa.Array) -> pa.Array:
    return pc.replace_substring_regex(pc.utf8_lower(strings), r"[\s\pZ_-]", "")
