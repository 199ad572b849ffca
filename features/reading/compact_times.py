"""Distinguishes compact times such as 202503011230 from Unix timestamps."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.reading.column import ColumnContext
from tondo.features.reading.spelled_dates import CENTURY_PIVOT
from tondo.features.values.distinct import sorted_distinct

Integers = npt.NDArray[np.int64]
Mask = npt.NDArray[np.bool_]
_MAX_EXACT_INT = 2**53


@dataclass(frozen=True, slots=True)
class _CompactFormat:
    """A digits-only timestamp format, such as YYYYMMDDhhmm.

    Attributes:
        unit: The unit in which such numbers are also plausible Unix timestamps, if any.
        is_evident: Whether a Unix timestamp is unlikely enough to rule out without confirmation.
        first_year: The earliest year that the format accepts.
    """

    name: str
    unit: str = ""
    is_evident: bool = False
    first_year: int = 1900

    def read(self, numbers: Integers) -> tuple[Integers, Mask]:
        """Parses numbers in this format. Returns naive timestamps (µs) and a validity mask."""
        digit_count, year_digits = len(self.name), self.name.count("Y")
        year, remainder = np.divmod(numbers, 10 ** (digit_count - year_digits))
        if year_digits == 2:
            year = year + np.where(year < CENTURY_PIVOT, 2000, 1900)
        remainder, micros = np.divmod(remainder * 10 ** (16 - digit_count + year_digits), 10**6)
        month, day, hour, minute, second = (remainder // 100**n % 100 for n in range(4, -1, -1))
        start = ((year - 1970) * 12 + month - 1).astype("datetime64[M]")
        days = start.astype("datetime64[D]") + (day - 1).astype("timedelta64[D]")
        is_valid = (numbers >= 10 ** (digit_count - 1)) & (numbers < 10**digit_count)
        is_valid &= ((year >= self.first_year) & (year < 2200)) | (year == 9999)
        is_valid &= (month >= 1) & (month <= 12) & (days.astype("datetime64[M]") == start)
        is_valid &= (hour < 24) & (minute < 60) & (second < 60)
        seconds = ((days.astype(np.int64) * 24 + hour) * 60 + minute) * 60 + second
        return seconds * 10**6 + micros, is_valid


_COMPACT_FORMATS = (
    _CompactFormat("YYYYMMDDhh", "s"),
    _CompactFormat(
        "YYMMDDhhmm", "s", first_year=2020
    ),  # smaller numbers are today's seconds since 1970
    _CompactFormat("YYYYMMDDhhmm", "ms", is_evident=True),  # as milliseconds, all would be in 1976
    _CompactFormat("YYMMDDhhmmss", "ms"),
    _CompactFormat("YYMMDDhhmmssfff", "us"),
    _CompactFormat("YYYYMMDDhhmmssff", "us"),
    _CompactFormat("YYYYMMDDhhmmssfff", is_evident=True),
)


def compact_time_mask(numbers: pa.Array) -> pa.Array:
    """Returns a mask of the numbers that match the dominant compact timestamp format."""
    integers = _to_integers(numbers)
    formats = _likely_formats(integers)
    return pa.array(formats[0].read(integers)[1] if formats else np.zeros(len(integers), np.bool_))


def parse_compact_times(column: ColumnContext, numbers: pa.Array) -> pa.Array | None:
    """Parses numbers such as 202503011230 as local timestamps.

    Returns None if the numbers do not match a compact format. Raises Unclear if the values are
    ambiguous, and BadColumn if a value is invalid.
    """
    integers = _to_integers(numbers)
    if not (formats := _likely_formats(integers)):
        return None
    time_format, is_null = formats[0], numbers.is_null().to_numpy(zero_copy_only=False)
    micros, is_valid = time_format.read(integers)
    unit_hint = f" For Unix timestamps, use --times {time_format.unit}." if time_format.unit else ""
    if len(bad_rows := np.flatnonzero(~is_valid & ~is_null)):
        reason, hint = (
            f"does not match the column's timestamp format ({time_format.name})",
            f"Correct the value.{unit_hint}",
        )
        raise column.value_error(int(bad_rows[0]), numbers[bad_rows[0]].as_py(), reason, hint)
    row = int(np.argmax(is_valid))
    if pa.types.is_floating(numbers.type) and integers[row] > _MAX_EXACT_INT:
        reason = "has lost precision because it is stored as a float"
        raise column.value_error(
            row, int(integers[row]), reason, "Store the column as strings or integers."
        )
    if len(formats) > 1:
        reason = (
            f"{integers[row]} is ambiguous: "
            f"it matches both {time_format.name} and {formats[1].name}"
        )
        raise column.ambiguity_error(
            row, reason, f"If the values are dates, format them as 2025-03-01T12:30.{unit_hint}"
        )
    is_unambiguous = time_format.is_evident or column.format.dates == "year-first"
    if not is_unambiguous or column.format.zone is None:
        options = [] if is_unambiguous else ["--dates year-first"]
        options += [] if column.format.zone else ["a time zone, such as --times UTC"]
        caveat = "but may be a Unix timestamp" if time_format.unit else "without a time zone"
        hint = f"To parse the values as {time_format.name}, add {' and '.join(options)}.{unit_hint}"
        raise column.ambiguity_error(
            row, f"{integers[row]} looks like {time_format.name}, {caveat}", hint
        )
    return pa.array(micros, pa.timestamp("us"), mask=is_null)


def _to_integers(numbers: pa.Array) -> Integers:
    """Converts numbers to int64, using 0 for null, fractional or out-of-range values."""
    values = pc.fill_null(numbers, 0).to_numpy(zero_copy_only=False)
    if values.dtype.kind == "f":
        values = np.where((np.floor(values) == values) & (np.abs(values) < 1e18), values, 0)
    return np.asarray(values, np.int64)


def _likely_formats(numbers: Integers) -> list[_CompactFormat]:
    """Returns the formats that fit most numbers, so that one typo cannot change the result."""
    sample = numbers[numbers != 0]
    sample = sorted_distinct(sample[:: len(sample) // 1_000 + 1])
    if not len(sample):
        return []
    digit_count = len(str(sample[len(sample) // 2]))
    counts = {
        time_format: time_format.read(sample)[1].sum()
        for time_format in _COMPACT_FORMATS
        if len(time_format.name) == digit_count
    }
    best_count = max(counts.values(), default=0)
    if best_count <= len(sample) / 2:
        return []
    formats = [time_format for time_format, count in counts.items() if count == best_count]
    if len(formats) > 1:  # rows outside of the sample may decide
        formats = [
            time_format
            for time_format in formats
            if time_format.read(numbers[numbers != 0])[1].all()
        ] or formats
    return formats
