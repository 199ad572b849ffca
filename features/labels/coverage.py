"""Finds the period for which a source has all events, so that "no event" is a real outcome."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

import numpy as np
import pyarrow as pa

from tondo.features.algebra.view import to_micros_array
from tondo.features.batch.queries import Ints, Mask
from tondo.features.batch.timeline import Timeline
from tondo.features.definitions.labels import Label
from tondo.features.definitions.periods import Period
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import joined_views
from tondo.features.durations import DAY
from tondo.features.labels.plan import label_plan
from tondo.features.language.composition import aggregations_in
from tondo.features.language.zones import local_times, zone_names
from tondo.features.offline.events import open_event_table
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.freshness import caught_up_at, complete_until
from tondo.features.offline.joining.snapshots import pin_snapshots, resolve_snapshots
from tondo.features.offline.lake import Condition, Lake
from tondo.features.offline.tables.lake_events import LakeEvents, with_table_schema
from tondo.features.system.clock import SystemClock
from tondo.features.values.distinct import sorted_distinct


@dataclass(frozen=True, slots=True)
class Coverage:
    """The period that a label's source covers in ``snapshots``. Times are in UTC µs.

    Attributes:
        start: Windows must not start earlier. None means no limit.
        until: Labels must be complete by this time. None if the source has no events.
        holes: Unusually long periods without any event.
        stray_events: The number of isolated events that were ignored to find ``until``.
        late_events: The number of events that became known more than ``wait`` after they happened.
        max_delay: The longest time that an event took to become known.
        has_local_dates: Whether all event times are midnights in the source's time zone.
        limited_by: The input of a derived source whose events end before the source's own.
    """

    start: int | None
    until: int | None
    snapshots: Mapping[str, int]
    holes: tuple[tuple[int, int], ...] = ()
    stray_events: int = 0
    late_events: int = 0
    max_delay: int = 0
    has_local_dates: bool = False
    limited_by: str = ""

    def longest_holes(self, starts: Ints, ends: Ints) -> Ints:
        """Returns the length of the longest hole that overlaps each window, or 0."""
        lengths = np.zeros(len(starts), np.int64)
        for low, high in self.holes:
            lengths = np.maximum(lengths, ((starts < high) & (ends > low)) * (high - low))
        return lengths

    def has_events_for(self, starts: Ints, ends: Ints) -> Mask:
        """Marks the windows that start within the data and overlap no hole over half as long."""
        is_whole = 2 * self.longest_holes(starts, ends) <= ends - starts
        return is_whole if self.start is None else is_whole & (starts >= self.start)


def with_lake_schema(label: Label, lake: Lake) -> Label:
    """Returns the label with the schema of its source's table, if the source declares none."""
    return (
        replace(label, source=_with_schema(label.source, lake)) if label.source.is_open else label
    )


def _with_schema(source: Source, lake: Lake) -> Source:
    joins = [
        replace(join, view=replace(join.view, source=_with_schema(join.view.source, lake)))
        for join in joined_views(source)
    ]
    if source.at is None:
        LakeEvents(lake, source.table).latest()  # explains a missing table
        source = with_table_schema(source, lake)
    elif source.schema is None:
        source = source.with_schema(open_external(source.external_part).infer_columns())
    return replace(source, joins=joins)


def label_snapshots(
    label: Label, lake: Lake, snapshots: Mapping[str, int] | None = None
) -> dict[str, int]:
    """Returns a snapshot of each table that a label reads: the given one, or else the latest."""
    plan = label_plan(with_lake_schema(label, lake))
    try:
        return resolve_snapshots(plan, lake, snapshots)
    except KeyError:
        return resolve_snapshots(plan, lake, {**resolve_snapshots(plan, lake), **(snapshots or {})})


def measure_coverage(
    label: Label, lake: Lake, snapshots: Mapping[str, int] | None = None, *, now: int | None = None
) -> Coverage:
    """Reads the time columns of the events known by ``now``, which defaults to the wall clock."""
    label = with_lake_schema(label, lake)
    source, snapshots = label.source, label_snapshots(label, lake, snapshots)
    now = SystemClock().now() if now is None else now
    scan = _TimeScan(label)
    with pin_snapshots(lake, snapshots):
        for events in open_event_table(source, lake, snapshots).pieces(
            snapshots[source.table],
            [*dict.fromkeys((source.event_time, source.available_at))],
            [Condition(source.available_at, "<=", now)],
        ):
            scan.add(events.drop_null())
    coverage = scan.coverage(snapshots)
    if source.derived is not None and coverage.until is not None:
        names = [
            *label.keys.values(),
            *(n for a in aggregations_in(label.outcome) for n in a.columns()),
        ]
        end = complete_until(lake, source, now, snapshots[source.table], names)
        if end is not None and end.time < coverage.until:
            coverage = replace(coverage, until=end.time, stray_events=0, limited_by=end.source)
    if isinstance(label.complete_until, int):
        coverage = replace(
            coverage,
            until=min(label.complete_until, caught_up_at(lake, source, now)),
            stray_events=0,
            limited_by="",
        )
    if isinstance(label.complete_from, int):
        coverage = replace(coverage, start=label.complete_from, holes=())
    if source.keep is not None:
        kept_from = now - int(source.keep)
        coverage = replace(coverage, start=max(coverage.start or kept_from, kept_from))
    return coverage


class _TimeScan:
    def __init__(self, label: Label) -> None:
        self._label = label
        self._happened = Timeline()
        self._known = Timeline() if label.has_late_events else self._happened
        self._late_events = self._max_delay = 0
        self._has_local_dates = label.zone is None and label.source.times in zone_names() - {"UTC"}

    def add(self, events: pa.Table) -> None:
        source = self._label.source
        times = to_micros_array(events[source.event_time])
        if self._has_local_dates:
            self._has_local_dates = are_midnights(sorted_distinct(times), str(source.times))
        if self._label.has_late_events:
            known_times = to_micros_array(events[source.available_at])
            delays = known_times - times
            self._late_events += int(np.count_nonzero(delays > self._label.wait_us))
            self._max_delay = int(delays.max(initial=self._max_delay))
            self._known.add(known_times)
        self._happened.add(times)

    def coverage(self, snapshots: Mapping[str, int]) -> Coverage:
        if not len(self._happened.counts):
            return Coverage(None, None, snapshots)
        length = Period.of(self._label.within).longest
        last_time, last_arrival = self._happened.end(), self._known.end()
        # Announced events do not extend the data, and neither does loading an old export.
        until = min(last_arrival, last_time + self._label.wait_us)
        strays = self._known.count_after(last_arrival), self._happened.count_after(last_time)
        return Coverage(
            start=self._happened.start(length),
            until=until,
            snapshots=snapshots,
            holes=tuple(h for h in self._happened.holes(length // 20) if h[1] <= last_time),
            stray_events=strays[until != last_arrival],
            late_events=self._late_events,
            max_delay=self._max_delay,
            has_local_dates=self._has_local_dates,
        )


def are_midnights(times: Ints, zone: str) -> bool:
    """Whether all times (UTC µs) are at midnight in a time zone."""
    return not (np.asarray(local_times(times, pa.repeat(zone, len(times))).values) % DAY).any()
