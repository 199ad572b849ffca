"""Deletes the streamed events that a hybrid source's external table has long replaced."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import groupby

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.sources import Source
from tondo.features.durations import DAY
from tondo.features.offline.hybrid.arrivals import read_late_arrivals
from tondo.features.offline.hybrid.boundary import OVERLAP, START, streamed_from
from tondo.features.offline.hybrid.completeness import EventCounts, lacking_periods
from tondo.features.offline.hybrid.events import HybridEvents
from tondo.features.offline.lake import Condition
from tondo.features.offline.tables.maintenance import EXPIRED, MaintainedLake


def expire_replaced_events(source: Source, lake: MaintainedLake, oldest_in_use: int) -> int:
    """Deletes whole days, except those that the table lacks, and returns the number of rows.

    ``oldest_in_use`` is the earliest boundary (UTC µs) of an online version, whose heads may have
    to be rebuilt from these events. Late events stay, since they date the table's rows.
    """
    events, time = HybridEvents(source, lake), source.event_time
    snapshot = events.latest()
    boundary = events.boundary(snapshot)
    end = max(START, min(boundary.time - OVERLAP, oldest_in_use) // DAY * DAY)
    # A late event gets as long to reach the table as any other.
    is_old = [Condition(time, "<", end), Condition(source.available_at, "<", end)]
    late = read_late_arrivals(source, events.streamed, snapshot, boundary, is_old[:1])

    def select(where: list[Condition], columns: list[str], *, are_late: bool) -> Iterator[pa.Table]:
        names = [*dict.fromkeys([*columns, source.available_at, *(late.columns if late else ())])]
        # A replace reads this while it locks the table, so it cannot bring erased rows back.
        for rows in events.streamed.pieces(events.streamed.latest(), names, where):
            arrivals = late.find(rows) if late else pa.nulls(len(rows))
            is_late = pc.equal(arrivals, rows[source.available_at]).fill_null(False)
            yield rows.filter(pc.equal(is_late, are_late)).select(columns)

    stream = EventCounts(select(is_old, [time], are_late=False))
    days = sorted(stream.by_period(DAY))
    if not days:
        return 0
    table = EventCounts(
        rows
        for where in _day_ranges(time, days)
        for rows in events.external.pieces(boundary.snapshot, [time], where)
    )
    period = int(source.boundary) if isinstance(source.boundary, int) else DAY
    lacking_days = {start // DAY * DAY for start in lacking_periods(table, stream, period)}
    mark = {EXPIRED: str(max(end, streamed_from(lake, source)))}
    days = [day for day in days if day not in lacking_days]
    for days_range in _day_ranges(time, days):
        where = [*days_range, *is_old]
        kept = select(where, [*events.streamed.names()], are_late=True) if late else ()
        lake.replace(source.table, where, kept, summary=mark)
    return sum(map(stream.by_period(DAY).__getitem__, days))


def _day_ranges(column: str, days: list[int]) -> list[list[Condition]]:
    """Returns the conditions for each run of consecutive days."""
    groups = groupby(enumerate(days), lambda pair: pair[1] - pair[0] * DAY)
    runs = ([day for _, day in group] for _, group in groups)
    return [
        [Condition(column, ">=", run[0]), Condition(column, "<", run[-1] + DAY)] for run in runs
    ]
