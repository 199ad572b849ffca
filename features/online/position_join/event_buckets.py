"""Reads a source once, removes the events that never count, and partitions the rest by entity."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

import numpy as np
import pyarrow as pa

from tondo.features.algebra.entity_keys import event_keys, keys_to_table
from tondo.features.algebra.view import (
    duplicate_mask,
    event_ids,
    id_codes,
    on_time_events,
    to_micros_array,
)
from tondo.features.batch.queries import Mask
from tondo.features.definitions.plan import ViewPlan
from tondo.features.definitions.sources import Source
from tondo.features.offline.joining.join_work import event_partition_key
from tondo.features.offline.lake import OFFSET_COLUMN, PARTITION_COLUMN
from tondo.features.offline.shuffle.buckets import assign_buckets
from tondo.features.offline.shuffle.exchange import write_partitioned
from tondo.features.online.recomputing.backfills import Backfill
from tondo.features.online.recomputing.served_events import regroup_by_id, with_duplicates

Backfills = Mapping[str, Mapping[int, Backfill]]
"""The rows that served versions lacked, by role and version number."""
_CHUNK_ROWS = 500_000


class Mapper(Protocol):
    """Maps a function over items lazily and in order, possibly in threads."""

    def __call__[Item, Result](
        self, function: Callable[[Item], Result], items: Iterable[Item], /
    ) -> Iterator[Result]:
        """Yields the results."""
        ...


@dataclass(frozen=True, slots=True)
class EventBuckets:
    """Exchange files with one batch per bucket.

    With ``has_duplicates``, they still contain copies of which the cut decides the one that counts.
    """

    paths: Sequence[Path]
    has_duplicates: bool


def event_columns(views: Sequence[ViewPlan], backfills: Backfills) -> list[str]:
    """Returns the columns of one source that features, positions and backfills need."""
    columns = [name for view in views for name in view.source_columns]
    if views[0].view.source.stream is not None:
        columns += [PARTITION_COLUMN, OFFSET_COLUMN]
    for view in views:
        columns += [name for each in backfills.get(view.role, {}).values() for name in each.columns]
    return [*dict.fromkeys(columns)]


def partition_events(
    views: Sequence[ViewPlan],
    backfills: Backfills,
    tables: Iterable[pa.Table],
    folder: Path,
    bucket_count: int,
    first_cut: int,
    run: Mapper,
) -> dict[Hashable, EventBuckets]:
    """Partitions one source's events for each ``event_partition_key`` of its views."""
    source = views[0].view.source
    folder.mkdir()
    views_by_key: dict[Hashable, list[ViewPlan]] = {}
    for view in views:
        views_by_key.setdefault(event_partition_key(view), []).append(view)

    def write_by_entity(chunk: tuple[int, pa.Table]) -> bool:
        events, has_duplicates = drop_duplicates(chunk[1], source, first_cut)
        for index, key_views in enumerate(views_by_key.values()):
            rows = events.select(event_columns(key_views, backfills))
            keys = keys_to_table(event_keys(key_views[0].view, events))
            buckets = assign_buckets(keys, bucket_count)
            if has_duplicates:
                ids = id_codes(event_ids(events, source))
                indexes, buckets = with_duplicates(ids, np.arange(len(ids)), buckets)
                rows = rows.take(indexes)
            write_partitioned(folder / f"{index}-{chunk[0]}.arrow", rows, buckets, bucket_count)
        return has_duplicates

    chunks: Iterable[pa.Table] = (
        on_time_events(table.slice(start, _CHUNK_ROWS), source)
        for table in tables
        for start in range(0, table.num_rows or 1, _CHUNK_ROWS)
    )
    # Copies of an event may belong to different entities.
    chunks = regroup_by_id(chunks, source, folder)
    flags = [*run(write_by_entity, enumerate(chunks))]
    return {
        key: EventBuckets([folder / f"{index}-{n}.arrow" for n in range(len(flags))], any(flags))
        for index, key in enumerate(views_by_key)
    }


def drop_duplicates(events: pa.Table, source: Source, first_cut: int) -> tuple[pa.Table, bool]:
    """Drops the copies that count at no cut, and returns whether other copies remain.

    A head counts the first copy in the log, until a materialization prefers another one.
    """
    is_duplicate = duplicate_mask(events, source)
    if is_duplicate is None:
        return events, False
    is_undecided: Mask = np.zeros(events.num_rows, dtype=bool)
    if source.stream is not None:
        ids = id_codes(event_ids(events, source))
        is_streamed = events[OFFSET_COLUMN].is_valid().to_numpy()
        is_recent = to_micros_array(events[source.available_at]) >= first_cut
        is_streamed_copy = is_streamed & is_duplicate
        shared_ids = np.intersect1d(ids[is_streamed_copy], ids[is_recent & ~is_streamed_copy])
        is_undecided = np.isin(ids, shared_ids)
    return events.filter(pa.array(~is_duplicate | is_undecided)), bool(is_undecided.any())
