"""Partitions a view's valid events by entity, in tasks that exchange files.

Events with the same id may belong to different entities, so deduplication needs a shuffle of its
own. Duplicates are rare, so that shuffle moves only hashes:

1. *hash ids*: Each chunk's ids are hashed, and partitioned by hash.
2. *find repeated ids*: Rows with a repeated hash become *candidates*.
3. *exchange events*: Candidates are partitioned by id, and all other events by entity.
4. *deduplicate*: The candidates are compared by their real ids, so a hash collision is harmless.
   The winners are partitioned by entity too.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import NamedTuple, Protocol

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.entity_keys import event_keys, has_key_mask
from tondo.features.algebra.view import (
    ViewAlgebra,
    composite_ids,
    id_codes,
    on_time_events,
    to_micros_array,
    typed_columns,
    valid_events,
)
from tondo.features.batch.cells.layout import earliest_reachable_time
from tondo.features.batch.hashing import hash_rows
from tondo.features.batch.order import Ints, Mask
from tondo.features.definitions.views import FeatureView
from tondo.features.offline.joining.staged_join import StageRunner
from tondo.features.offline.loading.known_rows import non_null_mask
from tondo.features.offline.shuffle.exchange import ExchangePath, read_partition, write_partitioned
from tondo.features.reading.batching import row_ranges

TASK_ROWS = 500_000
"""The approximate number of events that one task loads."""
_MAX_BUCKETS = 512
"""The final merge opens up to one file per bucket, and many systems allow only 1,024."""
_BUCKETS_PER_HASH_BUCKET = 8
"""Hashes are much smaller than events, so a task can load more of them."""


class ReadableChunk(Protocol):
    """Events that any task can read. They may be late, malformed or duplicates."""

    @property
    def rows(self) -> int:
        """The number of events."""
        ...

    @property
    def cut(self) -> int | None:
        """If set, events that became available at or after this time (UTC µs) are ignored."""
        ...

    def read(self, columns: Sequence[str] | None = None) -> pa.Table:
        """Reads the given columns (default: all) of every event, always in the same order."""
        ...


class BucketGroup(NamedTuple):
    """A range of buckets in exchange files, sized for one task."""

    files: tuple[str, ...]
    buckets: range

    def read(self) -> pa.Table:
        """Reads the rows of all these buckets."""
        return pa.concat_tables(read_partition(self.files, bucket) for bucket in self.buckets)


class _BucketFile(NamedTuple):
    path: str
    rows_by_bucket: list[int]


def shuffle_by_entity(
    view: FeatureView,
    chunks: Sequence[ReadableChunk],
    cut: int,
    folder: ExchangePath,
    runner: StageRunner,
) -> list[BucketGroup]:
    """Partitions the events that determine the cells at ``cut`` (UTC µs) into files in ``folder``.

    Each entity's events are in one of the returned groups.
    """
    bucket_count = min(_MAX_BUCKETS, sum(chunk.rows for chunk in chunks) // TASK_ROWS + 1)
    earliest_time = earliest_reachable_time(ViewAlgebra(view).slots, cut)
    job = _Shuffle(view, chunks, earliest_time, folder, bucket_count)
    chunk_indexes, candidate_lists = range(len(chunks)), []
    if view.source.id_columns and chunks:
        hash_files = runner("hash ids", job.hash_ids, chunk_indexes)
        find_candidates = partial(job.find_candidates, hash_files)
        lists = runner("find repeated ids", find_candidates, range(job.hash_bucket_count))
        candidate_lists = [file for file in lists if file is not None]
    outputs = runner("exchange events", partial(job.exchange, candidate_lists), chunk_indexes)
    event_files = [events for events, _ in outputs]
    if candidate_files := [candidates for _, candidates in outputs if candidates is not None]:
        event_files += runner("deduplicate", job.deduplicate, _group_buckets(candidate_files))
    return _group_buckets(event_files)


def without_event_ids(view: FeatureView) -> FeatureView:
    """Returns the view as it applies to shuffled events, which no longer need their ids."""
    return replace(view, source=replace(view.source, event_id=None))


def _group_buckets(files: Sequence[_BucketFile]) -> list[BucketGroup]:
    paths = tuple(file.path for file in files)
    row_counts = [*map(sum, zip(*(file.rows_by_bucket for file in files), strict=True))]
    return [BucketGroup(paths, buckets) for buckets in row_ranges(row_counts, TASK_ROWS)]


@dataclass(frozen=True, slots=True)
class _Shuffle:
    """The tasks of one shuffle. No window reaches events before ``earliest_time`` (UTC µs)."""

    view: FeatureView
    chunks: Sequence[ReadableChunk]
    earliest_time: int
    folder: ExchangePath
    bucket_count: int

    @property
    def hash_bucket_count(self) -> int:
        return -(-self.bucket_count // _BUCKETS_PER_HASH_BUCKET)

    @property
    def event_columns(self) -> Sequence[str] | None:
        """The columns that cells depend on. Ties between facts are broken by all columns."""
        source, columns = self.view.source, without_event_ids(self.view).columns_read()
        return None if source.has_facts else (*columns, *source.lateness_columns)

    @property
    def first_rows(self) -> Ints:
        """The number of each chunk's first row, counted across all chunks."""
        return np.cumsum([0, *(chunk.rows for chunk in self.chunks[:-1])])

    def hash_ids(self, chunk_index: int) -> str:
        """Writes the hash and row number of each event that has an id."""
        id_columns = self.view.source.id_columns
        ids = self.chunks[chunk_index].read(id_columns)
        rows = np.flatnonzero(non_null_mask(ids, id_columns))
        hashes = self._hash(ids, id_columns)[rows]
        table = pa.table({"hash": hashes, "row": rows + self.first_rows[chunk_index]})
        return self._write(f"hashes-{chunk_index}", table, hashes, self.hash_bucket_count).path

    def find_candidates(self, hash_files: Sequence[str], bucket: int) -> _BucketFile | None:
        """Writes the numbers of the rows with a repeated hash, if any, partitioned by chunk."""
        table = read_partition(hash_files, bucket)
        hashes = np.sort(table.column("hash").to_numpy())
        repeated_hashes = hashes[1:][hashes[1:] == hashes[:-1]]
        if not len(repeated_hashes):
            return None
        is_repeated = pc.is_in(table.column("hash"), pa.array(repeated_hashes))
        rows = table.column("row").filter(is_repeated).to_numpy()
        chunk_indexes = np.searchsorted(self.first_rows, rows, side="right") - 1
        table = pa.table({"row": rows - self.first_rows[chunk_indexes]})
        return self._write(f"repeated-{bucket}", table, chunk_indexes, len(self.chunks))

    def exchange(
        self, candidate_lists: Sequence[_BucketFile], chunk_index: int
    ) -> tuple[_BucketFile, _BucketFile | None]:
        """Partitions a chunk. Returns the files of its unique events and of its candidates."""
        chunk, candidate_file = self.chunks[chunk_index], None
        paths = [file.path for file in candidate_lists if file.rows_by_bucket[chunk_index]]
        events = chunk.read(None if paths else self.event_columns)
        if paths:
            is_candidate = np.zeros(events.num_rows, dtype=bool)
            is_candidate[read_partition(paths, chunk_index).column("row").to_numpy()] = True
            candidates = self._on_time_events(events.filter(is_candidate), chunk.cut)
            hashes = self._hash(candidates, self.view.source.id_columns)
            name = f"candidates-{chunk_index}"
            candidate_file = self._write(name, candidates, hashes, self.bucket_count)
            events = events.filter(~is_candidate)
        events = self._on_time_events(events, chunk.cut)
        return self._write_by_entity(f"events-{chunk_index}", events), candidate_file

    def deduplicate(self, candidates: BucketGroup) -> _BucketFile:
        """Partitions the winner of each id by entity."""
        winners = valid_events(candidates.read(), self.view.source)
        return self._write_by_entity(f"winners-{candidates.buckets.start}", winners)

    def _on_time_events(self, events: pa.Table, cut: int | None) -> pa.Table:
        events = on_time_events(events, self.view.source)
        if cut is None:
            return events
        return _filter(events, to_micros_array(events.column(self.view.source.available_at)) < cut)

    def _write_by_entity(self, name: str, events: pa.Table) -> _BucketFile:
        events = events.select(self.event_columns or events.column_names)
        events = self._drop_unreachable(_filter(events, has_key_mask(self.view, events)))
        return self._write(
            name, events, hash_rows(event_keys(self.view, events)), self.bucket_count
        )

    def _drop_unreachable(self, events: pa.Table) -> pa.Table:
        """Drops the events before all windows, except for one per entity.

        That one gives the entity a cell, which distinguishes "empty" from "absent".
        """
        source = self.view.source
        is_kept = to_micros_array(events.column(source.event_time)) >= self.earliest_time
        if source.has_facts or is_kept.all() or self.view.needs_history():
            return events
        codes = id_codes(composite_ids(event_keys(self.view, events)))
        row_by_entity = np.empty(codes.max() + 1, dtype=np.int64)
        row_by_entity[codes] = np.arange(len(codes))
        is_kept[row_by_entity] = True
        return _filter(events, is_kept)

    def _hash(self, events: pa.Table, columns: Sequence[str]) -> Ints:
        return hash_rows([*typed_columns(events, self.view.source, columns).values()])

    def _write(self, name: str, table: pa.Table, numbers: Ints, bucket_count: int) -> _BucketFile:
        path = f"{self.folder}/{name}.arrow"
        return _BucketFile(
            path, write_partitioned(path, table, numbers % bucket_count, bucket_count)
        )


def _filter(events: pa.Table, mask: Mask) -> pa.Table:
    return events if mask.all() else events.filter(mask)
