"""Sorts exports from the oldest to the newest, as far as their names tell."""

from __future__ import annotations

import re
from pathlib import Path

from tondo.features.reading.spelled_dates import month_number

_NameKey = tuple[int, int, list[tuple[int, str]], str]


def file_order(path: Path) -> list[_NameKey]:
    """A sort key that puts export_9 before export_11, and Dec_2025 before Jan_2026."""
    return [_name_key(name) for name in path.parts]


def _name_key(name: str) -> _NameKey:
    words = re.findall(r"\d+|[^\W\d_]+", re.sub(r"(\.[a-z]\w*)+$", "", name.casefold()))
    year = next((int(word) for word in words if re.fullmatch(r"(19|20)\d\d", word)), 0)
    month = next(filter(None, map(month_number, words)), 0)
    return year, month, [(int(w), "") if w.isdecimal() else (-1, w) for w in words], name
