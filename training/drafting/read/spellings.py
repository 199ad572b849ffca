"""Detects different spellings of the same value in a string column."""

from __future__ import annotations

import difflib
import re
import unicodedata
from collections.abc import Callable, Mapping

from tondo.features.findings import Finding
from tondo.features.reading.names import is_named_like_an_id
from tondo.features.reading.numbers import PLACEHOLDERS
from tondo.training.drafting.read.inferred_types import RARE_FRACTION, InferredType
from tondo.training.drafting.read.raw_columns import RawColumn

_MAX_LABELS, _MAX_KEYS = 200, 100_000
"""The maximum number of distinct values for normalizing labels and for trimming keys."""
_MAX_SPELLINGS = 200
_LOW_CARDINALITY_LIMIT, _MIN_FREQUENT_COUNT, _MAX_TYPOS = 10, 20, 3
_ALLELE_PATTERN = re.compile(r"(?:([a-z])[/|]?\1 ?)+")
_BOOLEAN_PAIRS = (("yes", "no"), ("true", "false"), ("y", "n"), ("t", "f"), ("1", "0"))
_BOOLEAN_WORDS = {word: word == pair[0] for pair in _BOOLEAN_PAIRS for word in pair}
_BOOLEAN_OPPOSITES = {"t": "f", "f": "t", "1": "0", "0": "1"}
"""Values that are boolean only if their opposite also occurs. F alone may be a grade."""


def normalize_labels(raw_column: RawColumn, *, is_outcome: bool) -> InferredType:
    """Maps label variants to the most common spelling, and placeholders and typos to null."""
    inferred = InferredType("str")
    distinct_values, rows = raw_column.count_strings()
    if len(distinct_values) > _MAX_KEYS:
        return inferred
    counts = dict(zip(distinct_values.to_pylist(), rows.to_pylist(), strict=True))
    # In ids, case can matter.
    are_labels = len(counts) <= _MAX_LABELS and (
        is_outcome or not is_named_like_an_id(raw_column.name)
    )
    if are_labels:
        is_flag = _is_boolean(counts)
        max_rows = sum(counts.values()) * (1 if is_flag or is_outcome else RARE_FRACTION)
        null_markers = {"", *PLACEHOLDERS, *(["na"] if is_flag else [])}
        null_values = [
            text
            for text in counts
            if text.strip().casefold() in null_markers and counts[text] <= max_rows
        ]
        counts = {text: count for text, count in counts.items() if text not in null_values}
        spellings = (
            _boolean_spellings(counts) if is_flag else _canonical_spellings(counts, _normalize)
        )
        if not is_flag and _is_case_sensitive(counts):
            spellings = _canonical_spellings(counts, _trim)
        typos = _find_typos(counts, spellings, is_flag=is_flag)
        inferred.treat_as_null(raw_column, null_values, "no value")
        inferred.treat_as_null(raw_column, typos, "probably a typo")
    else:
        spellings = _canonical_spellings(counts, _trim)
    if not spellings:
        return inferred
    text, canonical = next(iter(spellings.items()))
    problem = (
        f"{raw_column.location_of(text)}: {raw_column.name} contains {text!r}, a variant of "
        f"{canonical!r}"
    )
    if len(spellings) > _MAX_SPELLINGS:
        hint = f"{len(spellings):,} variants are too many to merge: correct the file."
        inferred.findings.append(Finding("key-spelling", problem, hint, raw_column.name))
    else:
        inferred.read_as |= spellings
        hint = "Variants are read in the usual spelling: see read_as= in definitions.py."
        inferred.findings.append(Finding("inferred", problem, hint, raw_column.name))
    return inferred


def _is_case_sensitive(counts: Mapping[str, int]) -> bool:
    """Checks whether case tells the values apart, as in the genotypes Aa and AA, or mW and MW."""
    words = {_normalize(text) for text in counts}
    are_frequent = min(counts.values(), default=0) > RARE_FRACTION * sum(counts.values())
    return are_frequent and (len(words) == 1 or all(map(_ALLELE_PATTERN.fullmatch, words)))


def _trim(text: str) -> str:
    return unicodedata.normalize("NFC", text).strip().rstrip("\0")


def _normalize(text: str) -> str:
    words = unicodedata.normalize("NFKC", text).rstrip("\0").casefold().split()
    return " ".join(words).removesuffix(".")


def _canonical_spellings(counts: Mapping[str, int], key: Callable[[str], object]) -> dict[str, str]:
    """Maps each variant to the most frequent spelling, preferring trimmed strings."""
    canonical_by_key: dict[object, str] = {}
    for text in sorted(counts, key=lambda text: (text != _trim(text), -counts[text], text)):
        canonical_by_key.setdefault(key(text), text)
    return {
        text: canonical_by_key[key(text)] for text in counts if canonical_by_key[key(text)] != text
    }


def _is_boolean(counts: Mapping[str, int]) -> bool:
    """Checks whether a column is boolean, ignoring placeholders and a few typos."""
    rows: dict[str, int] = {}
    for text, count in counts.items():
        if text.strip().casefold() not in {"", "na", *PLACEHOLDERS}:
            rows[_normalize(text)] = rows.get(_normalize(text), 0) + count
    total = sum(rows.values())
    flag_words = [word for word in rows if word in _BOOLEAN_WORDS]
    is_unambiguous = all(
        _BOOLEAN_OPPOSITES.get(w, w) in rows or rows[w] <= RARE_FRACTION * total for w in flag_words
    )
    other_count = total - sum(rows[word] for word in flag_words)
    are_others_rare = other_count <= min(_MAX_TYPOS, RARE_FRACTION * total)
    return (
        len({_BOOLEAN_WORDS[word] for word in flag_words}) == 2
        and is_unambiguous
        and are_others_rare
    )


def _boolean_spellings(counts: Mapping[str, int]) -> dict[str, str]:
    """Maps boolean variants to the column's most common pair, such as yes/no."""
    flags = {text: count for text, count in counts.items() if _normalize(text) in _BOOLEAN_WORDS}
    pair = max(
        _BOOLEAN_PAIRS, key=lambda pair: sum(n for t, n in flags.items() if _normalize(t) in pair)
    )
    total = sum(flags.values())
    weights = {text: count + total * (_normalize(text) in pair) for text, count in flags.items()}
    return _canonical_spellings(weights, lambda text: _BOOLEAN_WORDS[_normalize(text)])


def _find_typos(
    counts: Mapping[str, int], spellings: Mapping[str, str], *, is_flag: bool
) -> list[str]:
    """Returns likely typos: one-off values similar to a frequent label, or invalid booleans."""
    if is_flag:
        return [text for text in counts if _normalize(text) not in _BOOLEAN_WORDS]
    labels = {text: count for text, count in counts.items() if text not in spellings}
    frequent_labels = [
        _normalize(text) for text, count in labels.items() if count >= _MIN_FREQUENT_COUNT
    ]
    rare_labels = [text for text, count in labels.items() if count < _MIN_FREQUENT_COUNT]
    if len(frequent_labels) > _LOW_CARDINALITY_LIMIT or len(rare_labels) > _MAX_TYPOS:
        return []
    singletons = [
        text for text in rare_labels if counts[text] == 1 and text not in spellings.values()
    ]
    return [
        text
        for text in singletons
        if any(_is_typo(_normalize(text), label) for label in frequent_labels)
    ]


def _is_typo(text: str, label: str) -> bool:
    """Checks whether ``text`` is a likely misspelling of ``label``.

    Values that differ only in the last character, such as Type A and Type B, are not typos.
    """
    if len(label) < 5 or text[:-1] == label[:-1] or not text.replace(" ", "").isalpha():
        return False
    is_similar = difflib.SequenceMatcher(None, text, label).ratio() >= 0.8
    return is_similar and abs(len(text) - len(label)) <= 1
