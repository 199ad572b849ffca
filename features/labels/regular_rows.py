"""Generates a row for each entity that is known, and recently active, at regular times."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

import numpy as np
import pyarrow as pa

from tondo.features.aggregations.count import count
from tondo.features.algebra.view import to_micros_array, typed_columns
from tondo.features.batch.kernel import compute_derived_feature
from tondo.features.batch.queries import Ints
from tondo.features.definitions.labels import Label
from tondo.features.definitions.periods import Period
from tondo.features.definitions.schedule import Schedule
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import source_units
from tondo.features.durations import Duration
from tondo.features.errors import BadInput
from tondo.features.labels.coverage import measure_coverage, with_lake_schema
from tondo.features.language.expressions import Expr, walk
from tondo.features.language.previous import reject_previous
from tondo.features.offline.joining.snapshots import pin_snapshots
from tondo.features.offline.lake import Lake
from tondo.features.offline.outputs import nested_scratch_dir
from tondo.features.offline.retrieval.dated_spine import read_valid_events
from tondo.features.offline.shuffle.buckets import assign_buckets
from tondo.features.offline.shuffle.exchange import read_partition, write_partitioned
from tondo.features.values.dtypes import arrow_schema, to_arrow

_BUCKET_COUNT = 16
_MAX_ROWS = 200_000_000
_INDEX, _CHANGE = "__index", "__change"


def regular_rows(
    source: Source,
    keys: Sequence[str],
    schedule: Schedule,
    lake: Lake,
    *,
    time_column: str,
    where: Expr | None = None,
    snapshots: Mapping[str, int] | None = None,
    now: int | None = None,
    until: int | None = None,
    scratch: Path | None = None,
    cache: Callable[[Sequence[object], Callable[[], pa.Table]], pa.Table] | None = None,
) -> pa.Table:
    """Returns the key columns and ``time_column``, sorted by time and then by key.

    An entity has a row at a time if a feature would count one of its events that passes ``where``,
    in an exact window of ``active_within``. The times end at ``until`` (UTC µs), which defaults to
    the end of the source's data as of ``now``. The result must fit in memory; the events need not.
    ``cache`` gets all that the rows depend on besides the snapshots, and a function for them.
    """
    if source.has_facts:
        raise BadInput(
            f"source {source.name!r} has no event_time=, so its entities have no history",
            "Take the rows from a source of events.",
        )
    if where is not None:
        reject_previous(*walk(where))
    # As a label, the same count checks the columns and finds the tables to read.
    events = count() if where is None else count().where(where)
    activity = Label(source, events, within=schedule.every, on=keys, wait=Duration(0))
    activity = with_lake_schema(activity, lake)
    source = activity.source
    coverage = measure_coverage(activity, lake, snapshots, now=now)
    until = coverage.until if until is None else until
    types = {**activity.key_types, time_column: "time"}
    parts = [arrow_schema(types).empty_table()]
    if coverage.start is None or until is None:
        return parts[0]
    times = schedule.times(coverage.start, until)
    sign_columns = [source.before_image] if source.before_image else []
    columns = [*keys, *events.columns(), *sign_columns]

    def compute() -> pa.Table:
        with nested_scratch_dir(scratch) as folder, pin_snapshots(lake, coverage.snapshots):
            batches = read_valid_events(
                source, columns, lake, coverage.snapshots, until, Path(folder)
            )
            changes = (
                _activity_changes(_filter(batch, source, where), source, keys, schedule, times)
                for batch in batches
            )
            for bucket in _by_entity(changes, keys, Path(folder)):
                room = _MAX_ROWS - sum(part.num_rows for part in parts)
                parts.append(_expand(bucket, keys, times, time_column, room))
        return pa.concat_tables(parts).sort_by(
            [(name, "ascending") for name in (time_column, *keys)]
        )

    inputs = source, [*keys], where, time_column, repr(schedule), coverage.start, until
    return compute() if cache is None else cache(inputs, compute)


def _filter(events: pa.Table, source: Source, where: Expr | None) -> pa.Table:
    if where is None:
        return events
    columns = typed_columns(events, source, [*where.names(), source.event_time])
    condition, times = source_units(source).convert(where), columns[source.event_time]
    matches, errors = compute_derived_feature(condition, source.view_columns, columns, {}, times)
    if errors is not None and errors.any():
        raise BadInput(
            f"where= cannot be computed for some events of {source.name}",
            "Use cast(…, strict=False), and floats where integers could overflow.",
        )
    return events.filter(matches)


def _activity_changes(
    events: pa.Table, source: Source, keys: Sequence[str], schedule: Schedule, times: Ints
) -> pa.Table:
    """Returns by how much each entity's number of recent events changes at each time's index."""
    event_times = to_micros_array(events[source.event_time])
    known_times = np.maximum(event_times, to_micros_array(events[source.available_at]))
    first = np.searchsorted(times, known_times, side="right")
    end = np.full(len(first), len(times))
    if schedule.active_within is not None:
        starts = Period.of(schedule.active_within, zone=schedule.zone).shift(times, -1)
        # Going back by a calendar period can reverse times, such as on March 30 and 31.
        starts = np.maximum.accumulate(starts)
        end = np.maximum(first, np.searchsorted(starts, event_times, side="right"))
    signs = np.ones(len(first), np.int64)
    if source.before_image is not None:
        signs[np.asarray(events[source.before_image].fill_null(False), dtype=bool)] = -1
    entities = typed_columns(events, source, keys)
    entering = pa.table({**entities, _INDEX: first, _CHANGE: signs})
    leaving = pa.table({**entities, _INDEX: end, _CHANGE: -signs})
    return _sum_changes(pa.concat_tables([entering, leaving]).drop_null(), keys)


def _sum_changes(changes: pa.Table, keys: Sequence[str]) -> pa.Table:
    sums = changes.group_by([*keys, _INDEX]).aggregate([(_CHANGE, "sum")])
    return sums.rename_columns({f"{_CHANGE}_sum": _CHANGE}).combine_chunks()


def _by_entity(
    batches: Iterator[pa.Table], keys: Sequence[str], folder: Path
) -> Iterator[pa.Table]:
    """Regroups batches so that all rows of an entity are in the same one."""
    paths = list[Path]()
    for batch in filter(len, batches):
        paths.append(folder / f"changes-{len(paths)}.arrow")
        buckets = np.zeros(len(batch), np.int64)
        if keys:
            buckets = assign_buckets(batch.select(keys), _BUCKET_COUNT)
        write_partitioned(paths[-1], batch, buckets, _BUCKET_COUNT)
    for bucket in range(_BUCKET_COUNT if paths else 0):
        if len(rows := read_partition(paths, bucket)):
            yield rows


def _expand(
    changes: pa.Table, keys: Sequence[str], times: Ints, time_column: str, max_rows: int
) -> pa.Table:
    changes = _sum_changes(changes, keys).sort_by([(n, "ascending") for n in (*keys, _INDEX)])
    indexes = changes[_INDEX].to_numpy()
    # Each entity's changes add up to zero, so one running total serves all of them.
    active = np.flatnonzero(np.cumsum(changes[_CHANGE].to_numpy()) > 0)
    lengths = indexes[active + 1] - indexes[active]
    if lengths.sum() > max_rows:
        raise BadInput(
            f"the entities and times make more than {_MAX_ROWS:,} rows",
            "Use a longer every=, or a shorter active_within=.",
        )
    rows = np.repeat(active, lengths)
    offsets = np.arange(len(rows)) - np.repeat(np.cumsum(lengths) - lengths, lengths)
    row_times = pa.array(times[indexes[rows] + offsets], to_arrow("time"))
    return pa.table({**{name: changes[name].take(rows) for name in keys}, time_column: row_times})
