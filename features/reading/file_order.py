"""Sorts exported files from oldest to newest, based on their names."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from pathlib import Path

from tondo.features.reading.spelled_dates import month_number

_NameKey = tuple[int, int, list[tuple[int, str]], str]
_YEAR_PATTERN = r"(?:19|20)\d\d"
_YEAR_LAST_DATE = re.compile(rf"(?<!\d)([0-3]?\d)[-_. ]([0-3]?\d)[-_. ]({_YEAR_PATTERN})(?!\d)")
_COMPACT_YEAR_LAST_DATE = re.compile(rf"(?<!\d)([0-3]\d)([0-3]\d)({_YEAR_PATTERN})(?!\d)")


def build_file_sort_key(paths: Iterable[Path]) -> Callable[[Path], list[_NameKey]]:
    """Returns a sort key that orders these paths by the numbers and dates in their names.

    For example, export_9 precedes export_11, and Dec_2025 precedes Jan_2026. The other names
    resolve ambiguities: 31-01-2025 implies that 01-02-2025 is day-first, and part_3000 implies that
    part_2000 is not a year.
    """
    names = {_add_date_separators(name) for path in paths for name in path.parts}
    is_day_first = any(
        int(date[0]) > 12 for name in names for date in _YEAR_LAST_DATE.findall(name)
    )
    yearless_patterns = {_name_pattern(name) for name in names if not _extract_year(name)}

    def name_key(name: str) -> _NameKey:
        text = _add_date_separators(name)
        year = 0 if _name_pattern(text) in yearless_patterns else _extract_year(text)
        words = _tokenize(_YEAR_LAST_DATE.sub(r"\2-\1-\3", text) if is_day_first else text)
        month = next(filter(None, map(month_number, words)), 0)
        return year, month, [(int(w), "") if w.isdecimal() else (-1, w) for w in words], name

    return lambda path: [name_key(name) for name in path.parts]


def _add_date_separators(name: str) -> str:
    return _COMPACT_YEAR_LAST_DATE.sub(r"\1-\2-\3", name)


def _tokenize(name: str) -> list[str]:
    return re.findall(r"\d+|[^\W\d_]+", re.sub(r"(\.[a-z]\w*)+$", "", name.casefold()))


def _name_pattern(name: str) -> tuple[str, ...]:
    return tuple("0" if word.isdecimal() else word for word in _tokenize(name))


def _extract_year(name: str) -> int:
    return next((int(word) for word in _tokenize(name) if re.fullmatch(_YEAR_PATTERN, word)), 0)
