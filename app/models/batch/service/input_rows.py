"""Reads the rows of a batch from a lake table, a file or a selection of entities."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass

import pyarrow as pa

from tondo.app.data.features import check_derived_table, check_table_is_whole
from tondo.app.errors import BadInput, NotFound
from tondo.app.installation.compose import Platform
from tondo.features.algebra.view import to_micros_array
from tondo.features.definitions.sources import Source
from tondo.features.durations import DAY
from tondo.features.offline.joining.spine import EVENT_TIME
from tondo.features.offline.lake import OFFSET_COLUMN, PARTITION_COLUMN, Condition, Lake
from tondo.features.offline.tables.added_rows import AddedRows, snapshot_rows
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.values import time_ranges
from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.naming import did_you_mean
from tondo.features.values.time_ranges import END, START, Ranges, TimeRange

_MAX_RANGES = 8
"""More ranges are read as one, because each may read the same files."""


@dataclass(frozen=True, slots=True)
class Covered:
    """All rows of a table's ``snapshot`` from ``since`` to before ``until`` have been scored."""

    snapshot: int
    since: int
    until: int


@dataclass(frozen=True, slots=True)
class InputTable:
    """A snapshot of the lake table with the rows to score, and its source if it has one."""

    lake: Lake
    name: str
    snapshot: int
    time_column: str
    source: Source | None

    @classmethod
    def open(cls, platform: Platform, name: str, time_column: str) -> InputTable:
        """Without an ``event_time`` column, the time defaults to the source's. Raises NotFound."""
        check_derived_table(platform, name)
        check_table_is_whole(
            platform, name, "Derive a table from that source, and name it instead."
        )
        lake = platform.lake()
        table = lake.describe(name)
        source = next((each for each in platform.library().sources() if each.table == name), None)
        if time_column == EVENT_TIME and source and EVENT_TIME not in table.schema.names:
            time_column = EVENT_TIME if source.has_facts else source.event_time
        return cls(lake, name, table.snapshot or 0, time_column, source)

    def read(self, ranges: Ranges) -> Iterator[pa.Table]:
        """Yields the rows in some ranges of time, in at least one batch."""
        names = LakeEvents(self.lake, self.name).names()
        if ranges != ((START, END),):
            self._check_time_column()
        columns = [name for name in names if name not in (PARTITION_COLUMN, OFFSET_COLUMN)]
        with self.lake.reading(self.name, self.snapshot):
            yield from read_ranges(
                self.lake, self.name, self.snapshot, columns, self.time_column, ranges
            )

    def unscored_ranges(self, span: TimeRange, covered: Covered | None) -> Ranges:
        """Returns the parts of ``span`` that can have rows without a prediction."""
        if covered is None or snapshot_rows(self.lake, self.name, covered.snapshot) is None:
            return time_ranges.merge([span])
        changed: Ranges = ((START, END),)
        with ExitStack() as pins, suppress(NotFound):  # a snapshot may expire meanwhile
            rows = AddedRows(self.lake, self.name, [self.time_column], (), pins)
            added = rows.changes(covered.snapshot, self.snapshot).added()
            changed = days_of(each[self.time_column] for each in added)
        outside = time_ranges.complement(time_ranges.merge([(covered.since, covered.until)]))
        # Whole days, so that equal rows are counted together.
        ranges = time_ranges.whole_days([*changed, *outside])
        return time_ranges.merge((max(a, span[0]), min(b, span[1])) for a, b in ranges)

    def _check_time_column(self) -> None:
        schema, name = self.lake.describe(self.name).schema, self.time_column
        if name not in schema.names or not pa.types.is_timestamp(schema.field(name).type):
            times = [each.name for each in schema if pa.types.is_timestamp(each.type)]
            raise BadInput(
                f"{self.name} has no time column {name!r}",
                f"{did_you_mean(name, times, 'time columns')} Name it with --time.",
            )


def read_ranges(
    lake: Lake,
    table: str,
    snapshot: int,
    columns: list[str],
    time_column: str,
    ranges: Ranges,
    where: Iterable[Condition] = (),
) -> Iterator[pa.Table]:
    """Yields a table's rows in some ranges of time. Only all of time includes those without one."""
    events, where = LakeEvents(lake, table), [*where]
    yield events.scan(0, columns)
    if len(ranges) > _MAX_RANGES:  # the newest range usually has most of the rows
        ranges = ((ranges[0][0], ranges[-2][1]), ranges[-1])
    for start, end in ranges:
        bounds = [Condition(time_column, ">=", start)] * (start > START)
        bounds += [Condition(time_column, "<", end)] * (end < END)
        yield from events.pieces(snapshot, columns, [*where, *bounds])


def days_of(columns: Iterable[pa.ChunkedArray]) -> Ranges:
    """Returns the UTC days of some times. A null stands for all of time."""
    days = set[int]()
    for column in columns:
        if column.null_count:
            return ((START, END),)
        days.update(sorted_distinct(to_micros_array(column) // DAY).tolist())
    return time_ranges.merge((day * DAY, (day + 1) * DAY) for day in days)
