"""Finds for how long a source is usually without events. All times are in UTC µs."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from tondo.features.algebra.view import to_micros_array
from tondo.features.batch.queries import Ints
from tondo.features.batch.timeline import Timeline
from tondo.features.definitions.sources import Source
from tondo.features.durations import DAY, FOREVER, MINUTE
from tondo.features.offline.events import open_event_table
from tondo.features.offline.lake import Condition, Lake
from tondo.features.offline.stored_events import with_input_schema
from tondo.features.values.distinct import sorted_distinct

_MIN_PERIOD, _DEFAULT_PERIOD = 35 * DAY, 366 * DAY
"""The shorter one has weekends and the turn of a month, even if a training period does not."""
_MARGIN, _SMALL_SAMPLE_MARGIN = 1.5, 20
"""The next gap exceeds the longest of n with probability 1 / (n + 1), so few need more margin.

With random arrivals and n of at least three, fewer than one gap in 100 exceeds the limit.
"""


def extend_event_times(
    lake: Lake, source: Source, times: Ints, now: int, required: Sequence[str] = ()
) -> Ints:
    """Returns when events became available, thinned out so that only the long gaps are exact.

    ``times`` is an earlier result, or empty. Only the rows before and after it are read. Rows
    without a value in one of the ``required`` columns are ignored.
    """
    column, timeline = source.available_at, Timeline()
    timeline.add(times)
    ranges = [[Condition(column, "<=", now)]]
    if len(times):
        ranges[0].append(Condition(column, ">", int(times[-1])))
        ranges.append([Condition(column, "<", int(times[0]))])
    table = open_event_table(with_input_schema(lake, source), lake)
    snapshot = table.latest()
    for where in ranges:
        for rows in table.pieces(snapshot, [*dict.fromkeys([column, *required])], where):
            timeline.add(to_micros_array(rows.drop_null()[column]))
    return sorted_distinct(timeline.firsts, timeline.lasts)


def usual_silence(times: Ints, period: tuple[int, int] | None = None) -> int:
    """Returns the longest silence that the events at ``times`` make plausible, or ``FOREVER``.

    It follows from the silences before the rows of a training ``period``, or else from the last
    year of events. A source that ended during the period was silent from then on.
    """
    if not len(times):
        return FOREVER
    first, last = period or (int(times[-1]) - _DEFAULT_PERIOD, int(times[-1]))
    start = np.searchsorted(times, min(first, last - _MIN_PERIOD), side="right")
    if not len(events := times[max(start - 1, 0) : np.searchsorted(times, last)]):
        return usual_silence(times) if period else FOREVER
    gaps = np.diff(events, append=last)
    limit = gaps.max() * (_MARGIN + _SMALL_SAMPLE_MARGIN / len(gaps))
    return min(int(np.ceil(limit / MINUTE)) * MINUTE, FOREVER)
