"""Converts timestamps to UTC µs, inferring the unit or format if the schema omits it."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.reading.column import ColumnContext
from tondo.features.reading.compact_times import _COMPACT_FORMATS
from tondo.features.reading.format import DATE_ORDERS, TICKS_PER_SECOND
from tondo.features.reading.times import (
    _MAX_SERIAL,
    _MAX_TIMESTAMP_US,
    _MAX_UNIX_SECONDS,
    _MIN_TIMESTAMP_US,
    _MIN_UNIX_SECONDS,
    NAIVE_TIMESTAMP,
)
from tondo.features.stream.topics.casting import cast_values, convert_by_group
from tondo.features.stream.topics.logical import (
    ConnectTimestamp,
    Encoding,
    InvalidValue,
    Local,
    LocalText,
    ProtobufTimestamp,
    Span,
    Ticks,
)

_NUMBER_PATTERN = re.compile(r"\s*-?[0-9]{1,19}(?:[.,][0-9]+)?\s*")
_UNIT_LIMITS = [
    limit * factor
    for factor in TICKS_PER_SECOND.values()
    for limit in (_MIN_UNIX_SECONDS, _MAX_UNIX_SECONDS)
]
_MAGNITUDE_THRESHOLDS = sorted(
    {0, _MAX_SERIAL, *_UNIT_LIMITS, *(10**digits for digits in range(19))}
)
"""The magnitude thresholds at which a number's inferred unit or format may change."""
_YEAR_9999_RANGES = [
    (253_370_764_800 * factor, 253_402_387_200 * factor) for factor in (1, 10**3, 10**6)
]
"""The year 9999 in s, ms and µs. In the next smaller unit, these numbers are in January 1978."""
_AMBIGUOUS_YEAR = InvalidValue(
    "ambiguous timestamp: the year could be 1978 or 9999", "Set the unit with times=."
)
_EARLY_1970_RANGE = range(-_MAX_UNIX_SECONDS * 1_000, _MAX_UNIX_SECONDS * 1_000)
"""The range that results from misreading day counts, or from assuming too small a unit."""
_MAX_DAYS = 100_000
_DAYS_HINT = (
    "For a Kafka Connect date, set value.converter.schemas.enable=true. Otherwise "
    "send ISO 8601, or set the unit with times=."
)
_OUT_OF_RANGE = InvalidValue(
    "the timestamp is outside the years 1 to 9999", "Use null or 9999-12-31."
)


class TimestampConverter:
    """Converts a timestamp column. ``encoding`` is set for relational database rows."""

    def __init__(self, column: ColumnContext, encoding: Encoding | None) -> None:
        self._column, self._table = column, encoding
        self._zone = column.format.zone or "UTC"
        self._local_time_column = replace(column, format=replace(column.format, times=self._zone))

    def read(self, kind: type, values: list[Any]) -> list[Any]:
        """Converts values of type ``kind`` to UTC µs, or to ``InvalidValue`` on failure."""
        if issubclass(kind, Ticks):
            return self._convert_ticks(kind, values)
        if kind is Span:
            error = InvalidValue(
                "expected a timestamp, got a duration or a time of day",
                "Declare the column as int.",
            )
            return [error] * len(values)
        if kind is LocalText:
            return cast_values(
                self._local_time_column, [text.removesuffix("Z") for text in values], "time"
            )
        if kind in (int, float):
            return self._convert_numbers(values)
        if kind is str and any(map(_NUMBER_PATTERN.fullmatch, values)):
            values = list(map(self._as_number, values))
            return convert_by_group(list(map(type, values)), values, self._parse_group)
        return cast_values(self._column, values, "time")

    def _convert_ticks(self, value_type: type[Ticks], values: list[Any]) -> list[Any]:
        nanos = value_type.nanos
        micros = [value * nanos // 1_000 for value in values]
        is_local = issubclass(value_type, Local) or (
            self._table is not None and value_type in (ConnectTimestamp, ProtobufTimestamp)
        )

        def convert(is_in_range: bool, group: list[Any]) -> list[Any]:
            if not is_in_range:
                return [_OUT_OF_RANGE] * len(group)
            return (
                cast_values(self._local_time_column, group, "time", NAIVE_TIMESTAMP)
                if is_local
                else group
            )

        return convert_by_group(
            [_MIN_TIMESTAMP_US <= time <= _MAX_TIMESTAMP_US for time in micros], micros, convert
        )

    def _as_number(self, text: str) -> Any:
        if not _NUMBER_PATTERN.fullmatch(text) or ("," in text and self._column.decimal != ","):
            return text
        return float(text.replace(",", ".")) if "." in text or "," in text else int(text)

    def _parse_group(self, value_type: type, values: list[Any]) -> list[Any]:
        return (
            cast_values(self._column, values, "time")
            if value_type is str
            else self._infer_timestamps(values)
        )

    def _convert_numbers(self, numbers: list[Any]) -> list[Any]:
        pairs = zip(numbers, self._infer_timestamps(numbers), strict=True)
        if self._table is not None and (hint := self._table.settings):
            return [self._check_database_time(number, time, hint) for number, time in pairs]
        return [
            self._check_small_number(n, time) if abs(n) < _MAX_DAYS else time for n, time in pairs
        ]

    def _check_database_time(self, number: float, time: Any, hint: str) -> Any:
        """Validates a timestamp inferred from an untyped database number.

        Returns ``InvalidValue`` if the unit or time zone is ambiguous.
        """
        is_compact_date = self._column.format.dates in DATE_ORDERS and len(str(number)) in (8, 14)
        if self._zone != "UTC" and not is_compact_date:
            return InvalidValue(f"ambiguous timestamp: {number} may be a local time or UTC", hint)
        is_early = type(time) is int and time in _EARLY_1970_RANGE
        if type(time) is InvalidValue or is_early or abs(number) <= _MAX_SERIAL:
            return InvalidValue(
                f"ambiguous timestamp: {number} may be days, milliseconds or microseconds", hint
            )
        return time

    def _check_small_number(self, number: float, time: Any) -> Any:
        """Returns the inferred timestamp, or ``InvalidValue`` if the number may be epoch days."""
        format = self._column.format
        if type(time) is not InvalidValue and (format.unit or format.dates not in DATE_ORDERS):
            return time
        return InvalidValue(f"ambiguous timestamp: {number} may be days since 1970", _DAYS_HINT)

    def _infer_timestamps(self, numbers: list[Any]) -> list[Any]:
        column, arrow_type = self._column, pa.int64() if type(numbers[0]) is int else pa.float64()
        try:
            array = pa.array(numbers, arrow_type).to_numpy()
        except OverflowError:
            array = np.array([number if abs(number) < 2**63 else 0 for number in numbers])
        times = convert_by_group(
            self._grouping_keys(array),
            numbers,
            lambda _, group: cast_values(column, group, "time", arrow_type),
        )
        for start, stop in () if column.format.unit else _YEAR_9999_RANGES:
            for index in np.flatnonzero((array >= start) & (array < stop)):
                times[index] = _AMBIGUOUS_YEAR
        return times

    def _grouping_keys(self, array: npt.NDArray[Any]) -> list[int]:
        """Returns grouping keys, so that numbers with the same format are parsed together."""
        integers = np.where((np.floor(array) == array) & (abs(array) < 1e18), array, 0).astype(
            np.int64
        )
        keys = np.searchsorted(_MAGNITUDE_THRESHOLDS, array, side="right")
        digit_counts = range(len(str(max(integers.min(), 0))), len(str(integers.max())) + 1)
        for date_format in _COMPACT_FORMATS:
            if len(date_format.name) in digit_counts:
                keys = keys * 2 + date_format.read(integers)[1]
        if self._column.format.dates in DATE_ORDERS:  # eight digits may also begin with the year
            keys = np.where((integers >= 10**7) & (integers < 10**8), -integers, keys)
        return list(keys.tolist())
