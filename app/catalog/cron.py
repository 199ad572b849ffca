"""Times of cron expressions in a time zone.

Daylight saving counts as in Debian's cron. A time of day that is skipped in spring comes right
after the gap, and one that is repeated in autumn comes once, the first time. Expressions with ``*``
as minute or hour follow elapsed time: ``0 * * * *`` comes every hour, also in the repeated one.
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
    """Raises BadInput if the text is no cron expression of five fields, or never comes true."""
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
        raise BadInput(f"{zone!r} is not a time zone", "Write it like America/New_York.") from None


def times_after(cron: str, zone: str, moment: int) -> Iterator[int]:
    """The times after a moment, in order; all in UTC µs."""
    start = (_EPOCH + timedelta(microseconds=moment)).astimezone(ZoneInfo(zone))
    for following in CronSim(cron, start):
        at = (following - _EPOCH) // _MICROSECOND
        # In an hour that is repeated, CronSim begins with times of the first one.
        if at > moment:
            yield at


def times_between(cron: str, zone: str, first: int, end: int) -> list[int]:
    """The times from ``first`` until before ``end`` (UTC µs)."""
    return list(takewhile(lambda at: at < end, times_after(cron, zone, first - 1)))


def latest_time(cron: str, zone: str, first: int, now: int) -> int:
    """The last time until ``now``, where ``first`` is one of the times (UTC µs)."""
    span = DAY
    while span < now - first:
        if times := times_between(cron, zone, now - span, now + 1):
            return times[-1]
        span *= 8
    return [first, *times_between(cron, zone, first, now + 1)][-1]
