"""Describes what the cells of a text column usually hold, to tell data from other rows."""

from __future__ import annotations

import itertools
import math
import re
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property

import pyarrow as pa

from tondo.features.reading.numbers import CURRENCIES, PLACEHOLDERS, UNIT_NAMES

NUMBER_PATTERN = re.compile(
    rf"[-+(\u2212]?(?:{CURRENCIES})? ?[-\u2212]?\d[\d.,'\s]*(?:(?<=\d)- ?)?"
    rf"(?:{CURRENCIES}|%|{UNIT_NAMES})?\)?"
)
_DATE_PATTERN = re.compile(r"\d{1,4}[-/. ](?:\d\d?|[^\W\d]{3,9})[-/. ]\d{1,4}(?:[T ,].*)?")
_MIN_MATCH_FRACTION = 0.98


@dataclass(frozen=True)
class ColumnProfile:
    """Properties shared by nearly all cells in a sample of a column, and the largest number seen.

    Each is computed when it is first needed, because most rows are data whatever their columns are.
    """

    sample: pa.Array
    decimal: str | None

    @cached_property
    def _strings(self) -> list[tuple[str, int]]:
        counts = Counter(self.sample.to_pylist())
        decoded = ((decode_cell(cell), count) for cell, count in counts.items())
        return [(text, count) for text, count in decoded if not is_blank(text)]

    @cached_property
    def _numbers(self) -> dict[str, float]:
        return {text: abs(cell_number(text, self.decimal)) for text, _ in self._strings}

    def _count(self, matches: Callable[[str], object] = bool) -> int:
        return sum(count for text, count in self._strings if matches(text))

    def _is_usual(self, matches: Callable[[str], object]) -> bool:
        return self._count(matches) >= max(1.0, _MIN_MATCH_FRACTION * self._count())

    @cached_property
    def is_filled(self) -> bool:
        """Whether the cells have values."""
        return self._count() >= _MIN_MATCH_FRACTION * len(self.sample)

    @cached_property
    def is_number(self) -> bool:
        """Whether the values are numbers."""
        return self._is_usual(lambda text: not math.isnan(self._numbers[text]))

    @cached_property
    def is_date(self) -> bool:
        """Whether the values are dates."""
        return self._is_usual(_DATE_PATTERN.fullmatch)

    @cached_property
    def has_digits(self) -> bool:
        """Whether each value has a digit."""
        return self._is_usual(contains_digit)

    @cached_property
    def is_one_word(self) -> bool:
        """Whether the values have no spaces."""
        return self._is_usual(lambda text: " " not in text)

    @cached_property
    def largest(self) -> float:
        """The largest magnitude of the numbers."""
        return max(itertools.filterfalse(math.isnan, self._numbers.values()), default=0.0)

    @property
    def is_typed(self) -> bool:
        """Whether the column holds numbers or dates."""
        return self.is_number or self.is_date

    @property
    def has_ids(self) -> bool:
        """Whether the values look like identifiers, such as ``A-17``."""
        return self.has_digits and self.is_one_word


def cell_number(text: str, decimal: str | None) -> float:
    """Parses a cell as a number. Returns NaN if it is not numeric."""
    if text.isdecimal():
        return float(text)
    if NUMBER_PATTERN.fullmatch(text):
        decimal_mark = "," if decimal == "," else "."
        with suppress(ValueError):
            number = float(re.sub(rf"[^\d{decimal_mark}]", "", text).replace(",", "."))
            return -number if re.search("[-(\u2212]", text) else number
    return math.nan


def decode_cell(cell: bytes | None) -> str:
    """Returns a cell's trimmed text, or "" for null."""
    return (cell or b"").decode(errors="replace").strip().removeprefix("\ufeff")


def is_blank(text: str) -> bool:
    """Whether a cell is empty, or has a placeholder for a missing value."""
    return not text or text.casefold() in PLACEHOLDERS


def contains_digit(text: str) -> bool:
    """Whether a cell has any digit."""
    return re.search(r"\d", text) is not None
