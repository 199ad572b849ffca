"""Format options that cannot be inferred from data: time zone, decimal separator, encoding."""

from __future__ import annotations

import codecs
import zoneinfo
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields, replace
from typing import Any

from tondo.features.errors import BadInput
from tondo.features.values.frozen import FrozenMap
from tondo.features.values.naming import did_you_mean, is_zone_abbreviation

TICKS_PER_SECOND = {"s": 1, "ms": 10**3, "us": 10**6, "ns": 10**9}
"""Unix timestamp units, mapped to ticks per second."""
DATE_ORDERS = ("day-first", "month-first", "year-first")
SERIAL_DATES = "serial"
"""Dates as spreadsheets store them: the number of days since 30 December 1899."""
MONTH_DATES = "months"
"""Months with their year, such as Nov-25 or 202511. Each is read as its first day."""
DATE_CHOICES = (*DATE_ORDERS, SERIAL_DATES, MONTH_DATES)
DECIMAL_MARKS = (".", ",")
PER_COLUMN_OPTIONS = {
    "units": '{"amount": "$"}',
    "read_as": '{"amount": {"unknown": None}, "city": {"PARIS": "Paris"}}',
    "optional": '["coupon"]',
}
"""The per-column options, each with an example."""


@dataclass(frozen=True, slots=True)
class Format:
    """Options for parsing data files. Invalid values raise BadInput.

    Attributes:
        times: The time zone of naive timestamps, or the unit of Unix timestamps.
        dates: The field order of dates such as 01/02/25 or 250201. Use ``serial`` for
            spreadsheet serial dates, or ``months`` for Nov-25 and 202511.
        decimal: The decimal separator.
        encoding: The text encoding.
        sheet: The workbook sheet to read.
        units: Each column's unit symbol, such as ``$`` or ``%``.
        read_as: Each column's string replacements. None replaces a string with null.
        optional: Columns that may be missing from a file.
    """

    times: str | None = None
    dates: str | None = None
    decimal: str | None = None
    encoding: str | None = None
    sheet: str | None = None
    units: Mapping[str, str] | None = None
    read_as: Mapping[str, Mapping[str, str | None]] | None = None
    optional: Sequence[str] | None = None

    def __post_init__(self) -> None:
        for name, value in self.given().items():
            if name in PER_COLUMN_OPTIONS:
                object.__setattr__(self, name, _freeze_option(name, value))
            elif not isinstance(value, str):
                raise BadInput(f"{name}={value!r} must be a string", "Put the value in quotes.")
        if self.times is not None and self.times not in TICKS_PER_SECOND:
            _check_zone(self.times)
        _check_choice("dates", self.dates, DATE_CHOICES)
        _check_choice("decimal", self.decimal, DECIMAL_MARKS)
        if self.encoding is not None and not _is_encoding(self.encoding):
            message = f"unknown encoding {self.encoding!r}"
            raise BadInput(message, "Use an encoding such as cp1252 or utf-16.")

    @property
    def zone(self) -> str | None:
        """The time zone for naive times, if set."""
        return None if self.times in TICKS_PER_SECOND else self.times

    @property
    def unit(self) -> str | None:
        """The unit of numeric times, if set."""
        return self.times if self.times in TICKS_PER_SECOND else None

    def over(self, other: Format) -> Format:
        """Returns this format with unset options filled in from ``other``."""
        return replace(other, **self.given())

    def given(self) -> Mapping[str, Any]:
        """Returns the options that are not None, keyed by name."""
        options = ((option.name, getattr(self, option.name)) for option in fields(self))
        return {name: value for name, value in options if value is not None}


def _freeze_option(name: str, value: Any) -> Any:
    """Validates a per-column option and returns an immutable copy, or None if it is empty."""
    if name == "optional":
        if isinstance(value, (list, tuple)) and all(isinstance(item, str) for item in value):
            return tuple(value) or None
    elif name == "units":
        if _is_mapping(value, str) and all(value.values()):
            return FrozenMap(value) or None
    elif _is_mapping(value, Mapping) and all(_is_mapping(v, str | None) for v in value.values()):
        return (
            FrozenMap({column: FrozenMap(replacements) for column, replacements in value.items()})
            or None
        )
    raise BadInput(
        f"{name}={value!r} is not valid", f"For example: {name}={PER_COLUMN_OPTIONS[name]}."
    )


def _is_mapping(value: Any, value_type: Any) -> bool:
    """Checks whether the value is a mapping from strings to instances of ``value_type``."""
    return isinstance(value, Mapping) and all(
        isinstance(key, str) and isinstance(item, value_type) for key, item in value.items()
    )


def _check_zone(name: str) -> None:
    try:
        zoneinfo.ZoneInfo(name)
    except zoneinfo.ZoneInfoNotFoundError, ValueError, OSError:
        hint = did_you_mean(name, zoneinfo.available_timezones(), "zones") if name else ""
        # The names closest to UTC+2 are UTC and Etc/GMT+2, and both mean other offsets.
        # Similar abbreviations, such as PST and MST, do too.
        if not hint.startswith("Did") or is_zone_abbreviation(name) or any(map(str.isdigit, name)):
            hint = "Use a name such as UTC or Europe/Berlin, or a timestamp unit: s, ms, us, ns."
        raise BadInput(f"times={name!r} is not a time zone", hint) from None


def _check_choice(name: str, value: str | None, choices: tuple[str, ...]) -> None:
    if value is not None and value not in choices:
        raise BadInput(
            f"{name}={value!r} is not supported", f"Use {' or '.join(map(repr, choices))}."
        )


def _is_encoding(name: str) -> bool:
    try:
        return codecs.lookup(name)._is_text_encoding
    except LookupError:
        return False
