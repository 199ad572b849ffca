"""Type inference results, and detection of values that do not match the inferred type."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.findings import Finding
from tondo.features.reading.column import BadColumn
from tondo.features.reading.numbers import NULL_MARKERS, PLACEHOLDERS
from tondo.features.values.dtypes import DType
from tondo.training.drafting.read.raw_columns import RawColumn
from tondo.training.drafting.read.text_patterns import match_texts
from tondo.training.drafting.tables import UnparsedTime

MIN_PARSED_FRACTION = 0.8
"""If this fraction of a column parses as numbers or dates, the other values are suspect."""
RARE_FRACTION = 0.02
"""The maximum fraction of rows in which unusual values are treated as mistakes."""
NO_VALUES_REASON = "it has no values"
_MAX_INVALID_VALUES = 8
_MIN_ROWS = 10
"""The minimum number of rows needed to treat an unusual value as a mistake."""
_NULL_MARKERS = pa.array(
    sorted(
        PLACEHOLDERS
        | {"", "na", "none", "nil", "unknown", "missing", "tbd"}
        | {"0000-00-00", "0000-00-00 00:00:00"}
    )
)
"""Strings that represent a missing number or timestamp."""


@dataclass(slots=True)
class InferredType:
    """A column's inferred type and the source options needed to read it.

    If inference failed, ``dtype`` is None and ``why`` is the
    reason. ``unread_time`` is set if the column may have times that could not be read.
    """

    dtype: DType | None
    why: str = ""
    unit: str = ""
    is_serial: bool = False
    read_as: dict[str, str | None] = field(default_factory=dict)
    findings: list[Finding] = field(default_factory=list)
    unread_time: UnparsedTime | None = None

    def treat_as_null(self, raw_column: RawColumn, strings: Iterable[str], reason: str) -> None:
        """Maps strings to null and adds a note with the reason, such as "probably a typo"."""
        strings = list(strings)
        if not strings:
            return
        self.read_as |= dict.fromkeys(strings)
        suffix = f", like {format_examples(strings[1:])}" if strings[1:] else ""
        count = (
            pc.is_in(raw_column.concat_strings(), pa.array(strings)).true_count
            if raw_column.parts
            else 0
        )
        suffix += f" ({count:,} cells)" if count > 1 else ""
        self.findings.append(
            Finding(
                "converted-values",
                f"{raw_column.location_of(strings[0])}: {raw_column.name} is {strings[0]!r}, "
                f"which is {reason}. It is read as empty{suffix}",
                "Correct the file, or change read_as= in definitions.py.",
                raw_column.name,
            )
        )


def format_examples(strings: list[str]) -> str:
    """Formats up to three strings for a message, followed by a count of the rest."""
    suffix = f" and {len(strings) - 3:,} more" if len(strings) > 3 else ""
    return ", ".join(map(repr, strings[:3])) + suffix


@dataclass(frozen=True, slots=True)
class ValueCounts:
    """A column's distinct strings and their counts, excluding ``placeholders``.

    Standard null markers such as NA appear in neither ``texts`` nor ``placeholders``.
    """

    texts: pa.Array
    counts: pa.Array
    placeholders: list[str]
    _shares: dict[str, float] = field(default_factory=dict, init=False)

    @classmethod
    def of(cls, distinct_values: pa.Array, counts: pa.Array) -> ValueCounts:
        """Sets the missing values apart from a column's other distinct strings."""
        trimmed_values = pc.utf8_trim_whitespace(distinct_values)
        is_missing = pc.is_in(pc.utf8_lower(trimmed_values), _NULL_MARKERS)
        is_custom_marker = pc.and_(is_missing, pc.invert(pc.is_in(trimmed_values, NULL_MARKERS)))
        is_present = pc.invert(is_missing)
        return cls(
            distinct_values.filter(is_present),
            counts.filter(is_present),
            distinct_values.filter(is_custom_marker).to_pylist(),
        )

    @property
    def rows(self) -> int:
        """The number of non-null rows."""
        return int(pc.sum(self.counts).as_py() or 0)

    def count_rows_with(self, strings: Iterable[str]) -> int:
        """Counts the rows whose value is in ``strings``."""
        if not (strings := list(strings)):
            return 0
        mask = pc.is_in(self.texts, pa.array(strings, pa.string()))
        return int(pc.sum(self.counts.filter(mask)).as_py() or 0)

    def share(self, pattern: str) -> float:
        """Returns the fraction of rows that match a regular expression."""
        if pattern not in self._shares:
            rows = pc.sum(self.counts.filter(match_texts(self.texts, pattern))).as_py()
            self._shares[pattern] = (rows or 0) / max(1, self.rows)
        return self._shares[pattern]

    def values_excluding(self, texts: Iterable[str]) -> pa.Array:
        """Returns the distinct strings that are not in ``texts``."""
        if not (texts := list(texts)):
            return self.texts
        return self.texts.filter(pc.invert(pc.is_in(self.texts, pa.array(texts, pa.string()))))

    def find_invalid(self, parse: Callable[[pa.Array], Any]) -> tuple[dict[str, BadColumn], bool]:
        """Returns the first strings that ``parse`` rejects, and whether they are rare."""
        errors: dict[str, BadColumn] = {}
        max_bad_rows = max(2, RARE_FRACTION * self.rows) if self.rows >= _MIN_ROWS else 0
        while len(errors) <= _MAX_INVALID_VALUES and self.count_rows_with(errors) <= max_bad_rows:
            strings = self.values_excluding(errors)
            try:
                parse(strings)
            except BadColumn as error:
                errors[strings[error.index or 0].as_py()] = error
            else:
                return errors, True
        return errors, False
