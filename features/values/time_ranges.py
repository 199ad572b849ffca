"""Sets of event times, as sorted ranges that do not touch."""

from __future__ import annotations

from collections.abc import Iterable

from tondo.features.durations import DAY

type TimeRange = tuple[int, int]
"""A start time and an exclusive end time, in UTC µs."""
type Ranges = tuple[TimeRange, ...]
START, END = -719_162 * DAY, 2_932_897 * DAY
"""The start of the year 1 and the end of the year 9999."""


def merge(ranges: Iterable[TimeRange]) -> Ranges:
    """Sorts ranges, joins those that touch, and drops empty ones."""
    merged: list[TimeRange] = []
    for start, end in sorted(ranges):
        if merged and start <= merged[-1][1]:
            merged[-1] = (merged[-1][0], max(merged[-1][1], end))
        elif start < end:
            merged.append((start, end))
    return tuple(merged)


def widen(ranges: Iterable[TimeRange], margin: int) -> Ranges:
    """Extends each range by ``margin`` µs in both directions."""
    return merge((max(START, start - margin), min(END, end + margin)) for start, end in ranges)


def whole_days(ranges: Iterable[TimeRange]) -> Ranges:
    """Extends each range to UTC midnights."""
    return merge((start // DAY * DAY, -(-end // DAY) * DAY) for start, end in ranges)


def since(ranges: Iterable[TimeRange] | None, time: int | None) -> Ranges | None:
    """Removes the times before ``time``. None stands for all times, and for no limit."""
    if time is None:
        return None if ranges is None else merge(ranges)
    if ranges is None:
        return ((time, END),)
    return merge((max(start, time), end) for start, end in ranges)


def complement(ranges: Ranges) -> Ranges:
    """Returns all other times."""
    edges = [START, *(edge for span in ranges for edge in span), END]
    return merge(zip(edges[::2], edges[1::2], strict=True))


def overlaps(ranges: Ranges | None, first: int, last: int) -> bool:
    """Whether any time from ``first`` through ``last`` is in the ranges. None is all times."""
    return ranges is None or any(start <= last and first < end for start, end in ranges)
