"""The context for reading a column: its format, and its location for error messages."""

from __future__ import annotations

import reprlib
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.reading.format import Format

AMBIGUOUS_MARKER = "?"
"""Marks the decimal separator as unknown, so 1.280 may mean 1.28 or 1280."""


class BadColumn(BadInput):
    """Raised when a column cannot be converted to its declared type.

    ``column`` is the source column's name. ``index`` is the offending value's position in the
    batch, or None if the error applies to the whole column.
    """

    def __init__(
        self, what: str, hint: str = "", column: str = "", index: int | None = None
    ) -> None:
        super().__init__(what, hint)
        self.args = (what, hint, column, index)
        self.column = column
        self.index = index


class AmbiguousValue(BadColumn):
    """Raised when a value is ambiguous and no format option resolves the ambiguity."""


@dataclass(slots=True)
class ConversionWarnings:
    """Warnings about how values were interpreted, with the number of rows affected by each.

    ``sentences`` are complete remarks, such as those about rows that were skipped.
    """

    counts: Counter[str] = field(default_factory=Counter)
    sentences: list[Finding] = field(default_factory=list)

    def add(self, what: str, rows: int) -> None:
        """Adds ``rows`` to the number of rows affected by a warning."""
        if rows:
            self.counts[what] += rows

    def __add__(self, other: ConversionWarnings) -> ConversionWarnings:
        return ConversionWarnings(self.counts + other.counts, self.sentences + other.sentences)

    def messages(self) -> tuple[Finding, ...]:
        """Returns one message per warning."""
        messages = (
            Finding("converted-values", f"{warning} in {rows:,} of the rows")
            for warning, rows in self.counts.items()
        )
        return (*dict.fromkeys(self.sentences), *messages)


@dataclass(frozen=True, slots=True)
class ColumnContext:
    """The context for parsing one column: its file, name, first row number and format.

    Attributes:
        decimal: The decimal separator. None assumes a period and rejects ambiguous numbers that
            contain a comma. UNCLEAR also rejects numbers such as 1.280.
        row_numbers: The original row numbers, if any rows were skipped.
        offsets: For list elements, the index of each row's first element.
    """

    file: str
    name: str
    first_row: int = 1
    format: Format = field(default_factory=Format)
    decimal: str | None = None
    remarks: ConversionWarnings = field(default_factory=ConversionWarnings)
    row_numbers: Sequence[int] | None = None
    offsets: npt.NDArray[np.int32] | None = None

    def __str__(self) -> str:
        return f"{self.file}, column {self.name!r}"

    def for_elements(self, offsets: npt.NDArray[np.int32]) -> ColumnContext:
        """Returns a context for list or map elements, so that errors report the parent row."""
        return replace(self, offsets=offsets if self.offsets is None else offsets[self.offsets])

    def column_error(self, why: str, hint: str) -> BadColumn:
        """Builds an error that applies to the whole column."""
        return BadColumn(f"{self}{why}", hint, self.name)

    def value_error(self, row: int, value: Any, reason: str, hint: str) -> BadColumn:
        """Builds an error for an invalid value. ``row`` is zero-based."""
        text = reprlib.repr(value) if isinstance(value, list | dict) else repr(value)
        return self.row_error(row, f"{text} {reason}", hint)

    def row_error(self, row: int, reason: str, hint: str) -> BadColumn:
        """Builds an error for a zero-based row, without showing its value."""
        row = self._row_for_element(row)
        return BadColumn(f"{self}{self._format_row(row)}: {reason}", hint, self.name, row)

    def ambiguity_error(self, row: int | None, reason: str, hint: str) -> AmbiguousValue:
        """Builds an error for an ambiguous value, or for the whole column if ``row`` is None."""
        row = None if row is None else self._row_for_element(row)
        location = "" if row is None else self._format_row(row)
        return AmbiguousValue(f"{self}{location}: {reason}", hint, self.name, row)

    def _row_for_element(self, index: int) -> int:
        if self.offsets is None:
            return index
        return int(np.searchsorted(self.offsets, index, side="right")) - 1

    def _format_row(self, row: int) -> str:
        if self.row_numbers is not None and row < len(self.row_numbers):
            return f", row {self.row_numbers[row]}"
        return f", row {self.first_row + row}"

    def find_first_invalid(self, values: pa.Array, convert: Callable[[pa.Array], Any]) -> int:
        """Finds the first row that fails to convert, using binary search."""
        low, high = 0, len(values)
        while high - low > 1:
            middle = (low + high) // 2
            try:
                convert(values.slice(low, middle - low))
                low = middle
            except pa.ArrowInvalid:
                high = middle
        return low
