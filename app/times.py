"""Parses and formats times, represented as UTC microseconds."""

from __future__ import annotations

import re
from datetime import datetime
from zoneinfo import ZoneInfo

from tondo.app.errors import BadInput
from tondo.features.durations import (
    DAY,
    MILLISECOND,
    SECOND,
    is_duration,
)
from tondo.features.values.timestamps import format_timestamp, to_epoch_micros

_DATE_PATTERN = re.compile(r"([0-9]{4}-[0-9]{2}-[0-9]{2})Z?")
_UTC_DATE_PATTERN = re.compile(r"^([0-9]{4}-[0-9]{2}-[0-9]{2})Z$")
_INTEGER_PATTERN = re.compile(r"-?[0-9]{1,20}")
_PLAUSIBLE_TIMESTAMPS = range(10**15, 4 * 10**15)
"""The years 2001 to 2096, in µs."""


def format_time(timestamp: int) -> str:
    """Formats UTC µs as RFC 3339. Raises BadInput outside the years 1 to 9999."""
    try:
        return format_timestamp(timestamp)
    except OverflowError:
        raise BadInput(
            f"timestamp {timestamp} (µs since 1970) is outside the years 1 to 9999"
        ) from None


def parse_time(text: str, zone: str | None = None) -> int:
    """Parses an RFC 3339 string or a number of microseconds into UTC µs.

    A date such as 2013-11-01Z means the start of that day. ``zone`` is the default time zone.
    Raises BadInput if the time is invalid or has no zone.
    """
    if _INTEGER_PATTERN.fullmatch(text):
        return _validate_year(check_microseconds(int(text)))
    try:
        timestamp = datetime.fromisoformat(_UTC_DATE_PATTERN.sub(r"\1T00:00:00Z", text))
    except ValueError:
        raise BadInput(
            f"invalid timestamp {text!r}", "Format it as 2013-11-01T12:00:00Z."
        ) from None
    if timestamp.tzinfo is None and zone:
        timestamp = timestamp.replace(tzinfo=ZoneInfo(zone))
    if timestamp.tzinfo is None:
        raise BadInput(
            f"timestamp {text!r} has no time zone",
            f"For UTC, use {timestamp.isoformat()}Z.",
        )
    return to_epoch_micros(timestamp)


def check_microseconds(timestamp: int) -> int:
    """Validates and returns a timestamp. Raises BadInput if it does not appear to be in µs."""
    if not is_duration(timestamp) and (date := _parse_compact_date(str(timestamp))):
        raise BadInput(
            f"{timestamp} looks like a date, but a number is read as microseconds since 1970",
            f"For UTC, use {date.isoformat()}Z.",
        )
    for name, unit in (("seconds", SECOND), ("milliseconds", MILLISECOND)):
        if int(timestamp) * unit in _PLAUSIBLE_TIMESTAMPS and not is_duration(timestamp):
            raise BadInput(
                f"{timestamp} looks like {name} since 1970, but a number is read as microseconds",
                f"Use {format_time(timestamp * unit)} instead.",
            )
    return timestamp


def _parse_compact_date(digits: str) -> datetime | None:
    """Parses YYYYMMDD with optional hours, minutes and seconds, or returns None."""
    if len(digits) not in (8, 10, 12, 14) or not digits.startswith(("19", "20")):
        return None
    try:
        return datetime.fromisoformat(f"{digits[:8]}T{digits[8:]:0<6}")
    except ValueError:
        return None


def parse_time_range(text: str, zone: str | None = None) -> tuple[int, int]:
    """Parses a date such as 2013-11-01, or FROM/UNTIL, into [start, end) in µs.

    FROM and UNTIL must be dates or timestamps with a time zone. Dates are in ``zone``, or in UTC.
    Raises BadInput if the format is invalid or the end is not after the start.
    """

    def midnight(date: str, days: int = 0) -> int:
        time = parse_time_or_date(date) + days * DAY
        if zone is None or not _DATE_PATTERN.fullmatch(date) or date.endswith("Z"):
            return time
        from tondo.features.language.zones import utc_time

        return utc_time(time, zone)

    if _DATE_PATTERN.fullmatch(text):
        return midnight(text), midnight(text, 1)
    parts = text.split("/")
    if len(parts) != 2:
        raise BadInput(
            f"invalid time range {text!r}",
            "Specify a date, such as 2013-11-01, or FROM/UNTIL with time zones.",
        )
    start, end = map(midnight, parts)
    if end <= start:
        raise BadInput(f"time range {text} must end after it starts", "Use the format FROM/UNTIL.")
    return start, end


def parse_time_or_date(text: str) -> int:
    """Parses a timestamp into µs. A UTC date resolves to the start of that day."""
    date_match = _DATE_PATTERN.fullmatch(text)
    return parse_time(f"{date_match[1]}Z" if date_match else text)


def parse_as_of(text: str) -> int:
    """Parses a timestamp into µs. A UTC date resolves to the last microsecond of that day."""
    return parse_time_range(text)[1] - 1 if _DATE_PATTERN.fullmatch(text) else parse_time(text)


def _validate_year(timestamp: int) -> int:
    """Returns the timestamp unchanged. Raises BadInput outside the years 1 to 9999."""
    format_time(timestamp)
    return timestamp
