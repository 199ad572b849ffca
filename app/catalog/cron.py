"""Computes when a cron expression fires in a time zone.

Daylight saving time is handled as in Debian's cron. A time that is skipped in spring fires right
after the gap, and a time that repeats in fall fires only the first time. Expressions with ``*`` as
minute or hour follow elapsed time: ``0 * * * *`` fires every hour, including the repeated hour.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import takewhile
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from cronsim import CronSim, CronSimError

from tondo.app.errors import BadInput
from tondo.features.durations import DAY, MINUTE
from tondo.features.values.timestamps import from_epoch_micros, to_epoch_micros

MISSED_RUN_THRESHOLD = 10 * MINUTE
"""The delay after which a scheduled run counts as missed."""
_FIELD_COUNT = 5
_LONGEST_PAUSE = 8 * 366 * DAY
"""From one February 29 to the next, around the year 2100."""


def check_cron(cron: str) -> None:
    """Raises BadInput if ``cron`` is not a five-field cron expression or never fires."""
    try:
        if len(cron.split()) != _FIELD_COUNT:
            raise CronSimError(f"expected {_FIELD_COUNT} fields, got {len(cron.split())}")
        next(CronSim(cron, from_epoch_micros(0)))
    except (CronSimError, ValueError) as error:
        raise BadInput(f"{cron!r} is not a valid cron expression: {error}", _FORMAT_HINT) from None
    except StopIteration:
        raise BadInput(f"{cron!r} specifies a date that does not exist", _FORMAT_HINT) from None


_FORMAT_HINT = "Specify minute, hour, day, month and weekday, e.g. 0 3 * * MON for Mondays at 3:00."


def check_time_zone(zone: str) -> None:
    """Raises BadInput for an unknown time zone."""
    try:
        ZoneInfo(zone)
    except ZoneInfoNotFoundError, ValueError, OSError, RecursionError:
        raise BadInput(
            f"unknown time zone {zone!r}", "Use a name such as America/New_York."
        ) from None


def occurrences_after(cron: str, zone: str, after: int) -> Iterator[int]:
    """Yields the scheduled times after ``after``, in order (UTC µs)."""
    start = from_epoch_micros(after).astimezone(ZoneInfo(zone))
    for occurrence in CronSim(cron, start):
        timestamp = to_epoch_micros(occurrence)
        # During a repeated hour, CronSim starts with times from its first occurrence.
        if timestamp > after:
            yield timestamp


def occurrences_between(cron: str, zone: str, start: int, end: int) -> list[int]:
    """Returns the scheduled times in [start, end), in UTC µs."""
    return list(
        takewhile(lambda timestamp: timestamp < end, occurrences_after(cron, zone, start - 1))
    )


def latest_occurrence(cron: str, zone: str, earliest: int, now: int) -> int:
    """Returns the most recent scheduled time at or before ``now`` (UTC µs).

    ``earliest`` is a known scheduled time that serves as the lower bound of the search.
    """
    lookback = DAY
    while lookback < now - earliest:
        if times := occurrences_between(cron, zone, now - lookback, now + 1):
            return times[-1]
        lookback *= 8
    return [earliest, *occurrences_between(cron, zone, earliest, now + 1)][-1]


def previous_occurrence(cron: str, zone: str, time: int) -> int:
    """Returns the last scheduled time before ``time`` (UTC µs)."""
    return latest_occurrence(cron, zone, time - _LONGEST_PAUSE, time - 1)
