"""Computes when a cron expression fires in a time zone.

Daylight saving time is handled as in Debian's cron. A time that is skipped in spring fires right
after the gap, and a time that repeats in fall fires only the first time. Expressions with ``*`` as
minute or hour follow elapsed time: ``0 * * * *`` fires every hour, including the repeated hour.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from itertools import takewhile
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from cronsim import CronSim, CronSimError

from tondo.app.errors import BadInput
from tondo.features.durations import DAY

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND = timedelta(microseconds=1)
_FIELDS = 5


def check_cron(cron: str) -> None:
    """Raises BadInput if ``cron`` is not a five-field cron expression or never fires."""
    try:
        if len(cron.split()) != _FIELDS:
            raise CronSimError(f"It has {len(cron.split())} fields, not {_FIELDS}")
        next(CronSim(cron, _EPOCH))
    except CronSimError as error:
        raise BadInput(f"{cron!r} is not a cron expression: {error}", _EXAMPLE) from None
    except StopIteration:
        raise BadInput(f"{cron!r} names a date that does not exist", _EXAMPLE) from None


_EXAMPLE = "Write minute, hour, day, month and weekday: 0 3 * * MON for Mondays at 3:00."


def check_zone(zone: str) -> None:
    """Raises BadInput for an unknown time zone."""
    try:
        ZoneInfo(zone)
    except (ZoneInfoNotFoundError, ValueError, OSError):
        raise BadInput(
            f"{zone!r} is not a time zone", "Use a name such as America/New_York."
        ) from None


def times_after(cron: str, zone: str, moment: int) -> Iterator[int]:
    """Yields the scheduled times after ``moment``, in order (UTC µs)."""
    start = (_EPOCH + timedelta(microseconds=moment)).astimezone(ZoneInfo(zone))
    for following in CronSim(cron, start):
        at = (following - _EPOCH) // _MICROSECOND
        # During a repeated hour, CronSim starts with times from its first occurrence.
        if at > moment:
            yield at


def times_between(cron: str, zone: str, start: int, end: int) -> list[int]:
    """Returns the scheduled times from ``start`` (inclusive) to ``end`` (exclusive), in UTC µs."""
    return list(takewhile(lambda at: at < end, times_after(cron, zone, start - 1)))


def latest_time(cron: str, zone: str, first: int, now: int) -> int:
    """Returns the last scheduled time up to ``now``, given the scheduled ``first`` (UTC µs)."""
    span = DAY
    while span < now - first:
        if times := times_between(cron, zone, now - span, now + 1):
            return times[-1]
        span *= 8
    return [first, *times_between(cron, zone, first, now + 1)][-1]
