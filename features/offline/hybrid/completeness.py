"""Decides up to which event time an external table is complete. All times are in UTC µs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from itertools import pairwise

import numpy as np
import pyarrow as pa

from tondo.features.algebra.view import to_micros_array
from tondo.features.durations import MINUTE
from tondo.features.offline.hybrid.boundary import OVERLAP, START


class EventCounts:
    """The number of times in each minute, and the newest one, of tables with one time column."""

    def __init__(self, tables: Iterable[pa.Table]) -> None:
        self.by_minute, self.newest = Counter[int](), START
        for rows in tables:
            times = to_micros_array(rows.column(0))
            minutes, counts = np.unique(times // MINUTE * MINUTE, return_counts=True)
            self.by_minute.update(dict(zip(minutes.tolist(), counts.tolist(), strict=True)))
            self.newest = int(times.max(initial=self.newest))

    def by_period(self, period: int) -> Counter[int]:
        """Returns the counts by the start of each period."""
        counts = Counter[int]()
        for minute, count in self.by_minute.items():
            counts[minute // period * period] += count
        return counts

    def between(self, start: int, end: int) -> int:
        """Counts the events of the minutes that begin in a range."""
        return sum(count for minute, count in self.by_minute.items() if start <= minute < end)


def longest_pause(times: Iterable[int]) -> int:
    """Returns the longest distance between two neighboring times."""
    return max((later - earlier for earlier, later in pairwise(sorted(times))), default=0)


def lacking_periods(table: EventCounts, stream: EventCounts, period: int) -> set[int]:
    """Returns the starts of the periods in which the table has under half the stream's events."""
    rows = table.by_period(period)
    return {start for start, count in stream.by_period(period).items() if 2 * rows[start] < count}


def infer_boundary(
    table: EventCounts, stream: EventCounts, period: int, stream_start: int | None, now: int
) -> tuple[int, int | None]:
    """Returns the boundary of a table that is written in periods, and any hole that holds it back.

    The newest period may be partly written, so it is left to the stream. So is everything from a
    period that the table lacks, which is why a stray row with a late date moves nothing.
    ``stream_start`` is when the stream's first event arrived.
    """
    lacking = lacking_periods(table, stream, period)
    last_filled = max(table.by_period(period).keys() - lacking, default=START)
    # The margin keeps the boundary before the cut of a load that has just begun.
    table_end = min(table.newest + 1, now - MINUTE)
    stream_start = now if stream_start is None else stream_start
    end = min(table_end, stream_start)

    def stream_covers(start: int) -> bool:
        """False if the stream began too late to stand in for the table from ``start`` on."""
        return stream.between(start, end) >= table.between(start, end)

    holes = [
        start
        for start in lacking
        if start > last_filled - OVERLAP  # or else it was emptied on purpose
        and (start + period > stream_start or stream_covers(start))
    ]
    time = min([table.newest // period * period, *holes])
    if time not in holes and 2 * stream.between(time, table_end) < table.between(time, table_end):
        return table_end, None  # the stream was down, so even a partly written period is better
    hole = time if time < last_filled else None
    return (time if stream_covers(time) else end), hole
