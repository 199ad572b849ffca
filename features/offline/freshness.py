"""Finds until when a table has caught up with its inputs, and until when it is complete.

Both follow from the input snapshots that each version records, so a copy can never improve them.
All times are in UTC µs.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from itertools import dropwhile, pairwise
from typing import Any, NamedTuple

from tondo.features.algebra.cells import NEVER
from tondo.features.algebra.view import to_micros_array
from tondo.features.batch.timeline import Timeline
from tondo.features.definitions.joined import with_joined_sources
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.durations import FOREVER
from tondo.features.errors import NotFound
from tondo.features.lineage.columns import event_inputs
from tondo.features.offline.events import open_event_table
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.lake import Condition, Lake, Snapshot
from tondo.features.offline.stored_events import with_input_schema
from tondo.features.offline.tables.added_rows import (
    AddedRows,
    NotAppendOnly,
    cancel_rewrites,
    snapshot_rows,
)
from tondo.features.offline.tables.changes import has_rows
from tondo.features.offline.tables.derived_state import ExternalVersion, InputState, read_state
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.values.naming import declared_table

_NEWEST_ROWS = 1_000_000
"""How many of a table's newest rows are read to find the end of its events."""


class DataEnd(NamedTuple):
    """The time up to which events are complete, and the loaded source whose events end then."""

    time: int
    source: str


def caught_up_at(lake: Lake, source: Source, now: int, snapshot: int | None = None) -> int:
    """Returns the time up to which a table reflects its inputs: ``now``, if they are only quiet."""
    state = read_state(lake, source.table, snapshot) if source.derived else None
    if state is None:
        return now
    times = [now, state.due or now]
    for alias, input in source.inputs.items():
        if (version := state.inputs.get(alias)) is None:
            times.append(state.at)
        else:
            input = _as_read(input, version)
            times.append(caught_up_at(lake, input, now))
            if has_changed(lake, input, version):
                times.append(_missed_since(lake, input, version.snapshot, state.at))
    return min(times)


def copy_caught_up_at(lake: Lake, source: Source, snapshot: int, cut: int, now: int) -> int:
    """Like ``caught_up_at``, for a copy of a snapshot's rows that were available before ``cut``."""
    if source.at is not None:
        if source.is_hybrid:
            is_same = open_event_table(source, lake).latest() == snapshot
        else:
            is_same = not open_external(source).has_new_data(snapshot)
        return min(now, _first_row_from(lake, source, cut)) if is_same else cut
    rows = next(
        (each.rows for each in table_snapshots(lake, source.table) if each.id == snapshot), 0
    )
    times = [_first_row_from(lake, source, cut)]
    times += [caught_up_at(lake, each, now) for each in with_joined_sources([source])]
    is_changed = has_changed(lake, source, InputState(source.table, snapshot, rows))
    if is_changed and not (
        _has_only_expired(lake, source, snapshot) or _has_same_inputs(lake, source, snapshot, now)
    ):
        times.append(_missed_since(lake, source, snapshot, cut))
    return min(times)


def has_changed_before(lake: Lake, view: FeatureView, snapshot: int, cut: int) -> bool:
    """Whether a view's rows from before ``cut`` have changed since a snapshot of its lake table."""
    source = view.source
    snapshots = () if source.at else table_snapshots(lake, source.table)
    if not snapshots or snapshots[-1].id == snapshot:
        return False
    if snapshot_rows(lake, source.table, snapshot) is None:
        return True
    columns = [name for name in view.columns_read() if name not in source.joined]
    with ExitStack() as pins, suppress(NotAppendOnly):
        rows = AddedRows(
            lake, source.table, columns, [Condition(source.available_at, "<", cut)], pins
        )
        changes = cancel_rewrites(rows.changes(snapshot, snapshots[-1].id), source.table)
        return has_rows(changes.added()) or (not source.keep and has_rows(changes.removed()))
    return True


def _first_row_from(lake: Lake, source: Source, time: int) -> int:
    """Returns when the first row became or becomes available from ``time`` on, or ``FOREVER``."""
    table, column = open_event_table(with_input_schema(lake, source), lake), source.available_at
    batches = table.pieces(table.latest(), [column], [Condition(column, ">=", time)])
    return min((int(to_micros_array(b[column]).min()) for b in batches if len(b)), default=FOREVER)


def _has_same_inputs(lake: Lake, source: Source, snapshot: int, now: int) -> bool:
    """Whether a derived table was only rewritten or set aside since a snapshot, as for an edit."""
    tables = {source.table, declared_table(source.table)} if source.derived else ()
    return any(
        read_state(lake, table, snapshot) is not None
        and caught_up_at(lake, replace(source, table=table), now, snapshot) >= now
        for table in tables
    )


def _has_only_expired(lake: Lake, source: Source, snapshot: int) -> bool:
    """Whether all commits since a snapshot only applied ``keep=``, which no window outlasts."""
    snapshots = table_snapshots(lake, source.table)
    since = [*dropwhile(lambda each: each.id != snapshot, snapshots)]
    return bool(source.keep and since and not source.derived) and all(
        not after.digest and after.rows == before.rows - after.removed_rows
        for before, after in _row_changes(since)
    )


def complete_until(
    lake: Lake,
    source: Source,
    now: int,
    snapshot: int | None = None,
    columns: Collection[str] | None = None,
) -> DataEnd | None:
    """Returns where a table's events end or, if it is derived, the earliest end of its inputs.

    Only the inputs that ``columns`` need count. Returns None if no events limit the table.
    """
    if source.derived is None:
        timeline = _newest_times(lake, source, snapshot, now)
        return DataEnd(timeline.end(), source.name) if len(timeline.counts) else None
    if (state := read_state(lake, source.table, snapshot)) is None:
        return None
    ends = []
    for alias in event_inputs(source, columns):
        if (version := state.inputs.get(alias)) is not None:
            input = _as_read(source.inputs[alias], version)
            is_kept = input.at is None and any(
                each.id == version.snapshot for each in table_snapshots(lake, input.table)
            )
            ends.append(
                complete_until(
                    lake, input, min(now, state.at), version.snapshot if is_kept else None
                )
            )
    return min(filter(None, ends), default=None)


def newest_row(lake: Lake, source: Source, now: int) -> int:
    """Returns the time at which a table's newest row became available, at most ``now``."""
    if source.at is None:
        return min(now, max((last for _, last, _ in _spans(lake, source, None)), default=NEVER))
    return int(_newest_times(lake, source, None, now).lasts.max(initial=NEVER))


def _as_read(input: Source, version: InputState) -> Source:
    return replace(input, table=version.table) if input.derived else input


def _missed_since(lake: Lake, source: Source, snapshot: int, read_at: int) -> int:
    """Returns since when the reader of a snapshot has been missing rows.

    That is since the next change, or since the first new row if the rows continue the old ones.
    A late row or a correction does not make the reader as old as that row.
    """
    snapshots = () if source.at else table_snapshots(lake, source.table)
    ids = [each.id for each in snapshots]
    if snapshot not in ids:
        return read_at
    changes = _row_changes(snapshots[ids.index(snapshot) :])
    changed_at = next((before.until or read_at for before, _ in changes), read_at)
    # A derived table changes only some time after its inputs.
    changed_at = caught_up_at(lake, source, changed_at, snapshot)
    end = max((last for _, last, _ in _spans(lake, source, snapshot)), default=NEVER)
    spans = () if source.has_facts else _spans(lake, source, None)
    if not any(last > end for _, last, _ in spans):
        return changed_at
    column = source.available_at
    where = [Condition(column, ">", end), Condition(column, "<", changed_at)]
    batches = LakeEvents(lake, source.table).pieces(ids[-1], [column], where)
    return min(
        (int(to_micros_array(rows[column]).min()) for rows in batches if len(rows)),
        default=changed_at,
    )


def _spans(lake: Any, source: Source, snapshot: int | None) -> list[tuple[int, int, int]]:
    """Returns the first and last availability time, and the number of rows, of each data file."""
    files = lake.ranges(source.table, source.available_at, snapshot=snapshot)
    return [(first, last, file.rows) for file, first, last in files]


def _newest_times(lake: Lake, source: Source, snapshot: int | None, now: int) -> Timeline:
    column, timeline, row_count = source.available_at, Timeline(), 0
    where = [Condition(column, "<=", now)]
    spans = _spans(lake, source, snapshot) if source.at is None else ()
    for first, _, rows in sorted((each for each in spans if each[1] <= now), reverse=True):
        if (row_count := row_count + rows) > _NEWEST_ROWS:
            where.append(Condition(column, ">=", first))
            break
    table = open_event_table(with_input_schema(lake, source), lake)
    for batch in table.pieces(snapshot or table.latest(), [column], where):
        timeline.add(to_micros_array(batch[column].drop_null()))
    return timeline


def last_row_change(lake: Lake, table: str) -> Snapshot | None:
    """Returns the latest commit that may have changed a table's rows, unlike a compaction."""
    snapshots = table_snapshots(lake, table)
    return next(reversed([*snapshots[:1], *(after for _, after in _row_changes(snapshots))]), None)


def has_changed(
    lake: Lake, source: Source, version: InputState, *, check_external: bool = True
) -> bool:
    """Whether a table's rows may differ from those that were read."""
    if source.at is not None and check_external:
        external = with_input_schema(lake, source).external_part
        read = version.external or ExternalVersion(version.snapshot, "", 0, external.columns)
        # A model's copy of the source may have fewer columns than the bookmark covers.
        table = open_external(external.with_schema({**external.columns, **read.columns}), lake)
        is_erased = table.erased.erased_at != read.erased_at
        if is_erased or table.has_new_data(read.snapshot, read.bookmark):
            return True
    if not source.has_lake_table:
        return False
    snapshots = table_snapshots(lake, source.table)
    ids = [each.id for each in snapshots]
    if version.snapshot not in ids:
        return bool(snapshots)
    since = snapshots[ids.index(version.snapshot) :]
    return since[0].rows != version.rows or any(_row_changes(since))


def _row_changes(snapshots: Sequence[Snapshot]) -> Iterator[tuple[Snapshot, Snapshot]]:
    """Yields the snapshots before and after each commit that may have changed rows."""
    for previous, snapshot in pairwise(snapshots):
        has_expired_commits = previous.until != snapshot.at
        if has_expired_commits or snapshot.kind == "replace" or snapshot.rows != previous.rows:
            yield previous, snapshot


def table_snapshots(lake: Lake, table: str) -> Sequence[Snapshot]:
    """Returns a table's snapshots, oldest first, or none if it does not exist."""
    try:
        return lake.history(table).snapshots
    except NotFound:
        return ()
