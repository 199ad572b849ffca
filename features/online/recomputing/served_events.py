"""Loads only the source events that served values depend on."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path

import numpy as np
import pyarrow as pa

from tondo.features.algebra.entity_keys import event_keys, lookup_keys
from tondo.features.algebra.view import event_ids, id_codes, to_micros_array
from tondo.features.batch.kernel import AS_OF_COLUMN
from tondo.features.batch.queries import Ints, entity_codes, to_int64_array
from tondo.features.definitions.plan import ViewPlan
from tondo.features.definitions.sources import Source
from tondo.features.offline.joining.join_work import assign_id_buckets
from tondo.features.offline.lake import OFFSET_COLUMN, PARTITION_COLUMN
from tondo.features.offline.shuffle.spill import SPILL_BUCKETS, SpillBuffer
from tondo.features.online.recomputing.positions import Positions
from tondo.features.online.served import Position

type ChunkReader = Callable[[Sequence[str]], Iterable[pa.Table]]
"""Returns the given columns of all events, in one or more chunks that fit in memory."""
NEVER = 1 << 62
_BUCKET_COLUMN = "__bucket"


class EntityEvents:
    """Collects the events that some requests depend on, and groups them by entity.

    All ``views`` share a source and key columns. ``keys`` has each request's keys and time. Events
    that do not fit in memory are spilled to ``folder``, unless it is None.
    """

    def __init__(self, views: Sequence[ViewPlan], keys: pa.Table, folder: Path | None) -> None:
        self.views = views
        self._keys = lookup_keys(views[0], keys)
        self._start_time = _earliest_window_start(views, keys)
        self._buffer = SpillBuffer(folder, lambda rows: rows[_BUCKET_COLUMN].to_numpy())

    def add(self, events: pa.Table) -> None:
        """Keeps the relevant events of a chunk from ``regroup_by_id``."""
        view = self.views[0].view
        codes = entity_codes(self._keys, event_keys(view, events))[1]
        times = to_int64_array(events.column(view.source.event_time).combine_chunks())
        rows = np.flatnonzero((codes >= 0) & (times >= self._start_time))
        buckets = codes[rows] % SPILL_BUCKETS
        if view.source.event_id is not None:
            rows, buckets = with_duplicates(id_codes(event_ids(events, view.source)), rows, buckets)
        self._buffer.add(events.take(rows).append_column(_BUCKET_COLUMN, pa.array(buckets)))

    def drain(self) -> Iterator[tuple[Ints, pa.Table]]:
        """Yields groups of request indexes with their events. Each request is in one group."""
        request_buckets = entity_codes(self._keys, self._keys)[0] % SPILL_BUCKETS
        for buckets, events in self._buffer.drain():
            is_in_group = (request_buckets >= buckets.start) & (request_buckets < buckets.stop)
            if is_in_group.any():
                yield np.flatnonzero(is_in_group), events.drop_columns([_BUCKET_COLUMN])


def regroup_by_id(
    chunks: Iterable[pa.Table], source: Source, folder: Path | None
) -> Iterable[pa.Table]:
    """Rearranges chunks so that all events with the same id are in one chunk."""
    if source.event_id is None:
        return chunks
    buffer = SpillBuffer(folder, lambda events: assign_id_buckets(events, source, SPILL_BUCKETS))
    for chunk in chunks:
        buffer.add(chunk)
    return (events for _, events in buffer.drain())


def with_duplicates(ids: Ints, rows: Ints, buckets: Ints) -> tuple[Ints, Ints]:
    """Adds to each row's bucket all rows with the same id code. Returns rows and their buckets.

    Only the first event with an id counts, even if it belongs to another entity or is too old.
    """
    row_numbers = np.arange(len(ids))
    ids = np.where(ids < 0, -1 - row_numbers, ids)  # events without an id are all distinct
    targets = pa.table({"id": ids[rows], "bucket": buckets})
    targets = targets.group_by(["id", "bucket"], use_threads=False).aggregate([])
    all_rows = pa.table({"id": ids, "row": row_numbers})
    matches = all_rows.join(targets, "id", join_type="inner", use_threads=False).sort_by("row")
    return matches["row"].to_numpy(), matches["bucket"].to_numpy()


def _earliest_window_start(views: Sequence[ViewPlan], keys: pa.Table) -> int:
    """Returns the earliest event time (UTC µs) that can affect any of the requests."""
    if any(view.view.needs_history(view.aggregations) for view in views):
        return -NEVER
    first_request = int(to_micros_array(keys.column(AS_OF_COLUMN)).min())
    starts = (
        aggregation.earliest_event_time(first_request, view.view.hop)
        for view in views
        for aggregation in view.aggregations.values()
    )
    return min((-NEVER if start is None else start for start in starts), default=-NEVER)


class FreshnessGap:
    """Measures staleness per request: the age of the oldest event not yet in the served data."""

    def __init__(self, positions: Sequence[Position]) -> None:
        arrays = Positions.from_served(positions)
        self._cuts, self._offsets = arrays.cuts, arrays.offsets
        self._first_missing_offsets = [np.full(len(positions), NEVER) for _ in self._offsets]
        self._available_times = [np.full(len(positions), NEVER) for _ in self._offsets]

    def update(self, events: pa.Table, source: Source) -> None:
        """Updates the gaps from a chunk of events. Chunks may arrive in any order."""
        partitions = to_int64_array(events.column(PARTITION_COLUMN).combine_chunks())
        is_streamed = events.column(OFFSET_COLUMN).is_valid().to_numpy()
        for partition, served_offsets in enumerate(self._offsets):
            partition_events = events.filter(
                pa.array(is_streamed & (partitions == partition))
            ).sort_by(OFFSET_COLUMN)
            offsets = to_int64_array(partition_events.column(OFFSET_COLUMN).combine_chunks())
            available_times = to_micros_array(partition_events.column(source.available_at))
            # Events from before the cut are in the tail. Timestamps in the log are monotonic.
            indexes = np.maximum(
                np.searchsorted(offsets, served_offsets),
                np.searchsorted(available_times, self._cuts),
            )
            missing_offsets = np.append(offsets, NEVER)[indexes]
            is_earlier = missing_offsets < self._first_missing_offsets[partition]
            self._first_missing_offsets[partition][is_earlier] = missing_offsets[is_earlier]
            times = np.append(available_times, NEVER)[indexes]
            self._available_times[partition][is_earlier] = times[is_earlier]

    def gaps_at(self, request_times: Ints) -> Ints:
        """Returns the gap (µs) at each request time, or 0 if no available event was missing."""
        available_times = np.min(
            [*self._available_times, np.full(len(request_times), NEVER)], axis=0
        )
        return np.asarray(np.maximum(0, request_times - available_times))

    @property
    def is_streamed(self) -> bool:
        """Whether any of the served positions includes stream offsets."""
        return bool(self._offsets)
