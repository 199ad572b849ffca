"""Reads a hybrid source: the external table before the boundary, and streamed events from it on."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import partial
from typing import cast

import orjson
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.external_tables import Query
from tondo.features.definitions.sources import APPENDED_AT_COLUMN, RECEIVED_AT_COLUMN, Source
from tondo.features.durations import DAY
from tondo.features.errors import Conflict, NotFound
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.hybrid.arrivals import LateArrivals, read_late_arrivals
from tondo.features.offline.hybrid.boundary import (
    OVERLAP,
    START,
    Boundary,
    boundary_key,
    format_minute,
    parse_boundary,
    read_boundary,
    streamed_from,
)
from tondo.features.offline.hybrid.completeness import EventCounts, infer_boundary, longest_pause
from tondo.features.offline.lake import Condition, Lake, filter_rows, source_table_spec
from tondo.features.offline.tables.added_rows import AddedRows, snapshot_rows
from tondo.features.offline.tables.changes import Changes, ReadSnapshot, UnknownChanges
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.offline.tables.maintenance import MaintainedLake
from tondo.features.values.dtypes import as_dtype


@dataclass(frozen=True, slots=True)
class ExternalSelection:
    """Translates a read of a hybrid source into one of its external table.

    That has no append times, so its rows are available from their event time, unless they are
    among the ``late`` ones.
    """

    event_time: str
    schema: pa.Schema
    conditions: Sequence[Condition]
    late: LateArrivals | None = None

    @property
    def columns(self) -> list[str]:
        """The columns to read from the external table."""
        names = map(self._name, self.schema.names)
        return [*dict.fromkeys([*names, *(self.late.columns if self.late else ())])]

    @property
    def where(self) -> list[Condition]:
        """The conditions for the external table, which may select more rows."""
        return [*map(self._translate, self.conditions)]

    def convert(self, rows: pa.Table) -> pa.Table:
        """Gives external rows the columns and types of streamed ones."""
        columns = {name: rows[self._name(name)] for name in self.schema.names}
        if self.late:
            event_times = as_dtype(rows[self.event_time], "time")
            columns[APPENDED_AT_COLUMN] = pc.coalesce(self.late.find(rows), event_times)
            conditions = [each for each in self.conditions if each.column == APPENDED_AT_COLUMN]
            rows = filter_rows(pa.table(columns), conditions)
            columns = {name: rows[name] for name in self.schema.names}
        arrays = [columns[each.name].cast(each.type) for each in self.schema]
        return pa.Table.from_arrays(arrays, schema=self.schema)

    def read(self, read_external: ReadSnapshot) -> Iterator[pa.Table]:
        """Yields the converted rows."""
        return map(self.convert, read_external(self.columns, self.where))

    def _translate(self, condition: Condition) -> Condition:
        if self.late and condition.column == APPENDED_AT_COLUMN and ">" in condition.operator:
            condition = replace(condition, value=condition.value - self.late.max_delay)
        return replace(condition, column=self._name(condition.column))

    def _name(self, column: str) -> str:
        return self.event_time if column in (APPENDED_AT_COLUMN, RECEIVED_AT_COLUMN) else column


class HybridEvents:
    """A hybrid source's events; see ``EventTable``. Its snapshots are those of the lake table.

    ``boundary`` replaces the snapshots' own, to read what an earlier view version was served from.
    """

    def __init__(self, source: Source, lake: Lake, boundary: Boundary | None = None) -> None:
        self._source, self._lake, self._boundary = source, lake, boundary
        self.external = open_external(source.external_part, lake)
        self.streamed = LakeEvents(lake, source.table)

    def names(self) -> Sequence[str]:
        """Returns the source's column names."""
        return list(self._source.columns)

    def latest(self, *, recheck: bool = False) -> int:
        """Returns the current snapshot id, after committing the boundary if the table has changed.

        ``recheck`` also looks for what metadata cannot show: changed rows in a database, and
        events that the stream has caught up on. Raises Conflict if the table has lost events
        that the stream cannot replace.
        """
        source, lake, key = self._source, self._lake, boundary_key(self._source)
        external_id = self.external.latest()
        lake.create(source_table_spec(source))
        info = lake.describe(source.table)
        snapshot, previous = info.snapshot or 0, parse_boundary(info.summary.get(key))
        if previous and previous.snapshot == external_id and not self._is_stale(previous, recheck):
            return snapshot
        boundary = self._find_boundary(external_id, snapshot, previous)
        if boundary == previous:
            return snapshot
        has_lost_rows = boundary.time == START or boundary.time < streamed_from(lake, source)
        if previous and boundary.time < previous.time and has_lost_rows:
            raise Conflict(
                f"{source.at} was complete until {format_minute(previous.time)}, but has lost "
                f"events that the stream of source {source.name!r} cannot replace",
                "Wait for the job that writes the table, or restore its rows.",
            )
        mark = orjson.dumps(boundary.after(previous)).decode()
        return lake.append(source.table, [], summary={key: mark})

    def as_of(self, timestamp: int) -> int:
        """Returns the snapshot that was current at ``timestamp``. Raises NotFound if none was."""
        self.latest()
        if snapshot := self.streamed.as_of(timestamp):
            return snapshot
        raise NotFound(
            f"source {self._source.name!r} had not read {self._source.at} at that time",
            "Specify a later timestamp.",
        )

    def boundary(self, snapshot: int) -> Boundary:
        """Returns a snapshot's boundary. Raises NotFound if events after it have been deleted."""
        source = self._source
        boundary = self._boundary or read_boundary(self._lake, source, snapshot)
        if boundary.time < (start := streamed_from(self._lake, source, snapshot)):
            raise NotFound(
                f"the streamed events in {source.table} before {format_minute(start)} have expired",
                f"Use a snapshot of {source.at} that is complete until then.",
            )
        return boundary

    def is_intact(self, boundary: Boundary) -> bool:
        """Whether a boundary's snapshot id still names the same rows. May raise NotFound."""
        bookmark = self.external.bookmark(boundary.snapshot)
        if isinstance(self._source.at, Query):
            return bookmark == boundary.bookmark
        # The first part depends on the declared columns, which differ between definitions.
        return bookmark.partition(":")[2] == boundary.bookmark.partition(":")[2]

    def scan(
        self, snapshot: int, columns: Sequence[str], where: Sequence[Condition] = ()
    ) -> pa.Table:
        """Returns the rows in a snapshot that match all conditions."""
        return pa.concat_tables(self.pieces(snapshot, columns, where))

    def pieces(
        self, snapshot: int, columns: Sequence[str], where: Sequence[Condition] = ()
    ) -> Iterator[pa.Table]:
        """Yields a snapshot's matching rows in batches."""
        if not snapshot:
            return self.streamed.pieces(0, columns)
        boundary = self.boundary(snapshot)
        read_external = partial(self.external.pieces, boundary.snapshot)
        return self._read(snapshot, boundary, read_external, columns, where)

    def select_external(
        self,
        snapshot: int,
        boundary: Boundary,
        columns: Sequence[str],
        where: Sequence[Condition] = (),
    ) -> ExternalSelection:
        """Returns how to read the external table's events before a snapshot's boundary."""
        time, schema = self._source.event_time, self.streamed.scan(0, columns).schema
        conditions, late = [*where, Condition(time, "<", boundary.time)], None
        if APPENDED_AT_COLUMN in (*columns, *(each.column for each in where)):
            period = [each for each in conditions if each.column == time]
            late = read_late_arrivals(self._source, self.streamed, snapshot, boundary, period)
        return ExternalSelection(time, schema, conditions, late)

    def since(self, start: int) -> Condition:
        """Returns the condition for events from ``start`` (UTC µs) on."""
        return Condition(self._source.event_time, ">=", start)

    def stream_start(self) -> int | None:
        """Returns when the oldest streamed event in the lake arrived (UTC µs)."""
        lake = cast(MaintainedLake, self._lake)
        spans = lake.spans(self._source.table, self._source.available_at)
        return min((each.least for each in spans), default=None)

    def estimate_rows(self, snapshot: int) -> int:
        """Returns about how many rows a snapshot has."""
        streamed_rows = snapshot_rows(self._lake, self._source.table, snapshot) or 0
        return self.external.estimate_rows(self.boundary(snapshot).snapshot) + streamed_rows

    def bookmark(self, snapshot: int) -> str:
        """Returns the number of streamed rows, which erasure lowers, and the table's bookmark."""
        streamed_rows = snapshot_rows(self._lake, self._source.table, snapshot)
        return f"{streamed_rows} {self.external.bookmark(self.boundary(snapshot).snapshot)}"

    def changes(
        self,
        old: int,
        new: int,
        bookmark: str,
        columns: Sequence[str],
        where: Sequence[Condition] = (),
    ) -> Changes:
        """Like ``ExternalTable.changes``. Rows that the boundary has passed count as replaced."""
        source, first, second = self._source, self.boundary(old), self.boundary(new)
        streamed_rows, _, bookmark = bookmark.partition(" ")
        if streamed_rows != str(snapshot_rows(self._lake, source.table, old)):
            raise UnknownChanges(f"rows were erased from table {source.table}")
        low, high = sorted((first.time, second.time))
        selection = self.select_external(new, replace(second, time=low), columns, where)
        external = self.external.changes(
            first.snapshot, second.snapshot, bookmark, selection.columns, selection.where
        )
        with ExitStack() as pins:  # the caller pins both snapshots
            recent = [*where, self.since(high)]
            streamed = AddedRows(self._lake, source.table, columns, recent, pins).changes(old, new)
        before = partial(self._read, old, first, external.before)
        passed = [*where, self.since(low), Condition(source.event_time, "<", high)]

        def removed() -> Iterator[pa.Table]:
            yield from map(selection.convert, external.removed())
            yield from before(columns, passed) if low < high else ()
            yield from streamed.removed()

        def added() -> Iterator[pa.Table]:
            yield from map(selection.convert, external.added())
            yield from self.pieces(new, columns, passed) if low < high else ()
            yield from streamed.added()

        return Changes(removed, added, before)

    def _read(
        self,
        snapshot: int,
        boundary: Boundary,
        read_external: ReadSnapshot,
        columns: Sequence[str],
        where: Sequence[Condition],
    ) -> Iterator[pa.Table]:
        time, selection = boundary.time, self.select_external(snapshot, boundary, columns, where)
        starts = (
            each.value
            for each in selection.where
            if (each.column, each.operator) == (self._source.event_time, ">=")
        )
        if max(starts, default=START) < time:
            yield from selection.read(read_external)
        yield from self.streamed.pieces(snapshot, columns, [*where, self.since(time)])

    def _is_stale(self, boundary: Boundary, recheck: bool) -> bool:
        period = self._source.boundary
        if recheck and isinstance(period, int) and boundary.time % period:
            return True
        if isinstance(self._source.at, Query) and not recheck:  # its bookmark reads every row
            return False
        return not self.is_intact(boundary)

    def _find_boundary(
        self, external_id: int, snapshot: int, previous: Boundary | None
    ) -> Boundary:
        column, rule, now = self._source.event_time, self._source.boundary, self._lake.clock.now()
        bookmark = self.external.bookmark(external_id)
        read_table = partial(self.external.pieces, external_id)
        recent = ((previous.time if previous else now) - OVERLAP) // DAY * DAY
        for start in (recent, START):  # older rows matter only if the table ends among them
            where = [Condition(column, "<", now), *[self.since(start)] * (start > START)]
            table = EventCounts(read_table([column], where))
            stream = EventCounts(self.streamed.pieces(snapshot, [column], where))
            if isinstance(rule, int):
                time, hole = infer_boundary(table, stream, int(rule), self.stream_start(), now)
            else:
                stated = read_table([str(rule)], [*where, Condition(str(rule), "<=", now)])
                time = EventCounts(stated).newest
                empty_days = stream.by_period(DAY).keys() - table.by_period(DAY).keys()
                hole = min((day for day in empty_days if day + DAY <= time), default=None)
            if time > start:
                break
        pause = longest_pause(each for each in table.by_minute if time - OVERLAP <= each < time)
        return Boundary(time, external_id, bookmark, hole, pause, now)
