"""Loads only the source events that served values depend on."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import TypeAlias

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.view import event_ids, to_micros_array
from tondo.features.batch.queries import Ints, Mask, entity_codes, to_int64_array
from tondo.features.definitions.plan import ViewPlan
from tondo.features.definitions.sources import Source
from tondo.features.offline.lake import OFFSET_COLUMN, PARTITION_COLUMN
from tondo.features.online.served import Position

ChunkReader: TypeAlias = Callable[[Sequence[str]], Iterable[pa.Table]]
"""Returns the given columns of all events, in one or more chunks that fit in memory."""
NEVER = 1 << 62


def load_entity_events(
    views: Sequence[ViewPlan], keys: Sequence[pa.Table], read_chunks: ChunkReader
) -> pa.Table:
    """Returns the given entities' events with their log offsets, and all events with the same ids.

    All ``views`` share one source, and ``keys`` lists each view's entities. Duplicates are included
    because only the first event with an id counts, even if it belongs to another entity.
    """
    source = views[0].view.source
    filters = [_entity_filter(view, table) for view, table in zip(views, keys, strict=True)]

    def is_requested(events: pa.Table) -> pa.Array:
        return pa.array(np.logical_or.reduce([entity_filter(events) for entity_filter in filters]))

    columns = [*dict.fromkeys(name for view in views for name in view.source_columns)]
    columns += [PARTITION_COLUMN, OFFSET_COLUMN]
    if source.event_id is None:
        return pa.concat_tables(chunk.filter(is_requested(chunk)) for chunk in read_chunks(columns))
    key_and_id_columns = [
        *source.id_columns,
        *(key for view in views for key in view.view.entity.keys),
    ]
    ids = pa.chunked_array(
        event_ids(chunk.filter(is_requested(chunk)), source)
        for chunk in read_chunks([*dict.fromkeys(key_and_id_columns)])
    )
    ids = ids.unique().drop_null()
    return pa.concat_tables(
        chunk.filter(pc.or_(is_requested(chunk), pc.is_in(event_ids(chunk, source), ids)))
        for chunk in read_chunks(columns)
    )


def _entity_filter(view: ViewPlan, keys: pa.Table) -> Callable[[pa.Table], Mask]:
    """Builds a predicate that selects the events of the entities in ``keys``."""
    distinct_keys = keys.select(view.key_columns).group_by(view.key_columns).aggregate([])
    key_arrays = [distinct_keys.column(name).combine_chunks() for name in view.key_columns]

    def matches_entities(events: pa.Table) -> Mask:
        columns = [events.column(name).combine_chunks() for name in view.view.entity.keys]
        return entity_codes(key_arrays, columns)[1] >= 0

    return matches_entities


class FreshnessGap:
    """Measures staleness per request: the age of the oldest event not yet in the served data."""

    def __init__(self, positions: Sequence[Position]) -> None:
        partition_count = max((len(position.offsets) for position in positions), default=0)
        self._cuts = np.array([position.cut for position in positions], dtype=np.int64)
        self._offsets = [
            np.array(
                [partition_offset(position, partition) for position in positions], dtype=np.int64
            )
            for partition in range(partition_count)
        ]
        self._first_missing_offsets = [
            np.full(len(positions), NEVER) for _ in range(partition_count)
        ]
        self._available_times = [np.full(len(positions), NEVER) for _ in range(partition_count)]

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


def partition_offset(position: Position, partition: int) -> int:
    """Returns the log offset that ``position`` records for ``partition``, or 0 if missing."""
    return position.offsets[partition] if partition < len(position.offsets) else 0
