"""Converts between datetimes and the microseconds in which Tondo keeps time."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from tondo.features.durations import DAY
from tondo.features.errors import BadInput

FUTURE_TOLERANCE = DAY
"""How far in the future (µs) a loaded row's ``available_at`` may be by default."""
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND = timedelta(microseconds=1)


def to_epoch_micros(timestamp: datetime) -> int:
    """Converts a datetime to epoch microseconds. Raises BadInput if it is naive."""
    if timestamp.tzinfo is None:
        raise BadInput("naive timestamps are not supported", "Add a time zone, as in tzinfo=UTC.")
    return (timestamp - _EPOCH) // _MICROSECOND


def from_epoch_micros(micros: int) -> datetime:
    """Returns a datetime in UTC. Raises OverflowError outside the years 1 to 9999."""
    return _EPOCH + timedelta(microseconds=micros)


def format_timestamp(micros: int) -> str:
    """Formats a time as RFC 3339. Raises OverflowError outside the years 1 to 9999."""
    return from_epoch_micros(int(micros)).isoformat().replace("+00:00", "Z")
