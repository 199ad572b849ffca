"""Generates a spine by pairing each query time with the entities known at that time."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa

from tondo.features.algebra.entity_keys import event_keys
from tondo.features.algebra.view import to_micros_array, valid_events
from tondo.features.definitions.facts import EARLIEST_VALID_FROM
from tondo.features.definitions.plan import ServicePlan, ViewPlan
from tondo.features.definitions.sources import Source
from tondo.features.errors import BadInput
from tondo.features.offline.events import open_event_table
from tondo.features.offline.joining.join_work import assign_id_buckets, event_partition_key
from tondo.features.offline.joining.snapshots import pin_snapshots, resolve_snapshots
from tondo.features.offline.joining.spine import EVENT_TIME, PART_ROWS, spine_types
from tondo.features.offline.lake import Condition, Lake
from tondo.features.offline.outputs import sibling_scratch_dir, write_tables
from tondo.features.offline.shuffle.buckets import assign_buckets
from tondo.features.offline.shuffle.exchange import read_partition, write_partitioned
from tondo.features.values.dtypes import arrow_schema, to_arrow

_BUCKET_COUNT = 64
_MAX_QUERY_TIMES = 100_000
_KNOWN_AT_COLUMN = "__known_at"


@dataclass(frozen=True, slots=True)
class DateRange:
    """Evenly spaced query times in [start, end). All fields are in microseconds.

    Without a step, ``end`` is the only query time.
    """

    start: int
    end: int
    step: int | None = None

    def times(self) -> list[int]:
        """Returns the query times. Raises BadInput if there are none or over 100,000."""
        if self.end <= self.start:
            raise BadInput("the date range must end after it starts", "Pass a later end date.")
        if self.step is None:
            return [self.end]
        if self.step <= 0 or (self.end - self.start) // self.step >= _MAX_QUERY_TIMES:
            raise BadInput(
                f"a step of {self.step} µs produces too many query times", "Use a longer step."
            )
        return list(range(self.start, self.end, self.step))


def write_dated_spine(
    plan: ServicePlan,
    lake: Lake,
    dates: DateRange,
    out: Path,
    time_column: str = EVENT_TIME,
    snapshots: Mapping[str, int] | None = None,
    *,
    inclusive: bool = False,
) -> Path:
    """Writes a spine with one row per query time and known entity, and returns ``out``.

    An entity is known once a join with the same lag and ``inclusive`` setting would see one of its
    events. If ``dates`` has no step, that event must not predate the range. ``snapshots`` maps
    tables to snapshot ids and defaults to the latest.

    Row order is arbitrary but deterministic. Only one bucket of entities is in memory at a time.
    Raises BadInput if the plan's views have different keys.
    """
    keys, times, types = _shared_key(plan), dates.times(), spine_types(plan, time_column)
    snapshot_ids = resolve_snapshots(plan, lake, snapshots)
    with sibling_scratch_dir(out) as folder, pin_snapshots(lake, snapshot_ids):
        chunk_paths = []
        for index, entities in enumerate(
            _read_first_events(plan, lake, dates, keys, snapshot_ids, folder)
        ):
            chunk_paths.append(folder / f"{index}.arrow")
            buckets = assign_buckets(entities.select(keys), _BUCKET_COUNT)
            write_partitioned(chunk_paths[-1], entities, buckets, _BUCKET_COUNT)
        empty_table = arrow_schema(types).empty_table()
        rows = _generate_rows(
            chunk_paths, keys, times, time_column, plan.lag + (0 if inclusive else 1)
        )
        write_tables(out, itertools.chain([empty_table], rows))
    return out


def _keyed_views(plan: ServicePlan) -> list[ViewPlan]:
    """Returns the views whose whole key comes from the spine. Only they can list its entities."""
    return [view for view in plan.views if view.key_columns and not plan.keys_of(view.role)]


def _shared_key(plan: ServicePlan) -> tuple[str, ...]:
    keys = {view.key_columns for view in _keyed_views(plan)}
    if len(keys) != 1 or plan.request_columns or plan.key_columns.keys() - min(keys):
        column_list = ", ".join((*plan.key_columns, *plan.request_columns)) or "no key"
        raise BadInput(
            f"the selected features must all belong to one entity, but they require {column_list}",
            "Select views of a single entity, or pass the rows with --spine FILE.",
        )
    return next(iter(keys))


def _read_first_events(
    plan: ServicePlan,
    lake: Lake,
    dates: DateRange,
    keys: tuple[str, ...],
    snapshots: Mapping[str, int],
    folder: Path,
) -> Iterator[pa.Table]:
    """Yields batches of entity keys with each key's earliest availability time."""
    views = {event_partition_key(view): view.view for view in _keyed_views(plan)}.values()
    has_events = not all(view.source.has_facts for view in views)
    for view in views:
        source = view.source
        for events in read_valid_events(
            source, view.key_inputs, lake, snapshots, dates.end, folder
        ):
            event_times = to_micros_array(events.column(source.event_time))
            arrivals = to_micros_array(events.column(source.available_at)) + plan.delay
            known_at = np.maximum(event_times, arrivals)
            table = pa.table(event_keys(view, events), list(keys))
            table = table.append_column(_KNOWN_AT_COLUMN, pa.array(known_at))
            if dates.step is None and has_events:
                table = table.filter(pa.array(event_times >= dates.start))
            elif source.has_facts and has_events:
                # A first load lists the entities that existed at export time, not earlier.
                table = table.filter(pa.array(event_times > EARLIEST_VALID_FROM))
            yield _earliest_per_entity(table, keys)


def read_valid_events(
    source: Source,
    names: Sequence[str],
    lake: Lake,
    snapshots: Mapping[str, int],
    end: int,
    folder: Path,
) -> Iterator[pa.Table]:
    """Yields batches of events available by ``end``, excluding late and duplicate events."""
    required_columns = (*names, source.event_time, source.available_at)
    columns = tuple(dict.fromkeys((*required_columns, *source.deciding_columns(required_columns))))
    conditions = [Condition(source.available_at, "<=", end)]
    batches = open_event_table(source, lake, snapshots).pieces(
        snapshots[source.table], columns, conditions
    )
    if source.id_columns:  # a duplicate can be in another piece, and name another entity
        paths = []
        for index, batch in enumerate(batches):
            paths.append(folder / f"ids-{index}.arrow")
            write_partitioned(
                paths[-1], batch, assign_id_buckets(batch, source, _BUCKET_COUNT), _BUCKET_COUNT
            )
        batches = (read_partition(paths, bucket) for bucket in range(_BUCKET_COUNT if paths else 0))
    return (valid_events(batch, source) for batch in batches if batch.num_rows)


def _earliest_per_entity(table: pa.Table, keys: tuple[str, ...]) -> pa.Table:
    """Returns the earliest timestamp for each entity."""
    groups = table.drop_null().group_by(list(keys)).aggregate([(_KNOWN_AT_COLUMN, "min")])
    return (
        groups.select([*keys, f"{_KNOWN_AT_COLUMN}_min"])
        .rename_columns([*keys, _KNOWN_AT_COLUMN])
        .combine_chunks()
    )


def _generate_rows(
    chunk_paths: Sequence[Path], keys: tuple[str, ...], times: list[int], time_column: str, lag: int
) -> Iterator[pa.Table]:
    """Yields spine rows for each entity, starting ``lag`` µs after its first event."""
    query_times = np.array(times)
    size = max(1, PART_ROWS // len(times))
    for bucket in range(_BUCKET_COUNT if chunk_paths else 0):
        entities = _earliest_per_entity(read_partition(chunk_paths, bucket), keys)
        entities = entities.sort_by([(name, "ascending") for name in keys])
        for start in range(0, entities.num_rows, size):
            batch = entities.slice(start, size)
            known_at = batch.column(_KNOWN_AT_COLUMN).to_numpy()
            entity_indices, time_indices = np.nonzero(known_at[:, None] <= query_times - lag)
            if len(entity_indices):
                column = pa.array(query_times[time_indices]).cast(to_arrow("time"))
                yield (
                    batch.select(keys)
                    .take(pa.array(entity_indices))
                    .append_column(time_column, column)
                )
