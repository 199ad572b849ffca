"""Distinguishes exact duplicates from events that reuse an id with different values.

The check runs only for duplicates, when they are written to the lake, so it does not delay the
online store. The checkpoint stores the offset of each id's original event, which is reread for the
comparison.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.view import typed_columns
from tondo.features.definitions.sources import Source
from tondo.features.errors import DamagedData, NotFound
from tondo.features.offline.ingest import conflict_reason
from tondo.features.offline.lake import (
    OFFSET_COLUMN,
    PARTITION_COLUMN,
    Condition,
    Lake,
    source_table_spec,
)
from tondo.features.offline.tables.row_digests import Words, row_digests
from tondo.features.stream.classifier import ACCEPTED, EventBlock, EventClassifier
from tondo.features.stream.log import EventLog, first_retained_offset
from tondo.features.values.distinct import sorted_distinct

_READ_EVENTS = 1_000
"""The maximum number of events in one log read."""
_MAX_LOG_READS = 20
"""The number of log reads per block above which the lake is scanned first."""


class ConflictFinder:
    """Compares a partition's duplicate events with their originals."""

    def __init__(
        self, source: Source, partition: int, log: EventLog, lake: Lake, classify: EventClassifier
    ) -> None:
        self._source, self._partition = source, partition
        self._log, self._lake, self._classify = log, lake, classify
        # The log sets available_at, so it differs even in an exact repeat.
        self._columns = [name for name in source.given_columns if name != source.available_at]

    def find_conflicts(self, block: EventBlock) -> dict[int, str]:
        """Maps the row index of each conflicting duplicate to a rejection reason.

        If the original is no longer in the log or the lake, the duplicate is assumed to be
        identical.
        """
        if not block.originals:
            return {}
        rows, offsets = np.array([*block.originals.items()], np.int64).T
        duplicate_digests = self._digests(block.events.take(pa.array(rows)))
        is_conflict = np.zeros(len(rows), dtype=bool)
        for originals in self._load_originals(block, sorted_distinct(offsets).tolist()):
            indices = pc.index_in(
                pa.array(offsets), originals.column(OFFSET_COLUMN).combine_chunks()
            )
            has_original = indices.is_valid().to_numpy(zero_copy_only=False)
            digests = self._digests(originals.take(indices.drop_null()))
            is_conflict[has_original] = (digests != duplicate_digests[:, has_original]).any(axis=0)
        return dict.fromkeys(rows[is_conflict].tolist(), conflict_reason(self._source))

    def _load_originals(self, block: EventBlock, offsets: Sequence[int]) -> Iterator[pa.Table]:
        """Yields tables containing the events at these sorted offsets, if they still exist."""
        yield block.events
        start = block.events.column(OFFSET_COLUMN)[0].as_py()
        missing_offsets = [offset for offset in offsets if offset < start]
        readers = [self._read_from_log, self._read_from_lake]
        if len(_batch_offsets(missing_offsets)) > _MAX_LOG_READS:
            readers.reverse()
        for read in readers:
            tables = list(read(missing_offsets)) if missing_offsets else []
            if tables:
                events = pa.concat_tables(tables)
                yield events
                missing_offsets = np.setdiff1d(
                    missing_offsets, events.column(OFFSET_COLUMN).to_numpy()
                ).tolist()

    def _read_from_log(self, offsets: Sequence[int]) -> Iterator[pa.Table]:
        first_offset = first_retained_offset(self._log, self._partition)
        for batch in _batch_offsets([offset for offset in offsets if offset >= first_offset]):
            try:
                events = self._log.read(self._partition, batch[0], batch[-1] - batch[0] + 1)
            except NotFound, DamagedData:
                continue  # the lake has its own copy, and an old event must not block new ones
            batch_offsets = set(batch)
            if events := [event for event in events if event.offset in batch_offsets]:
                originals = self._classify(events)
                yield originals.events.filter(pa.array(originals.outcomes == ACCEPTED))

    def _read_from_lake(self, offsets: Sequence[int]) -> Iterator[pa.Table]:
        if self._source.table not in self._lake.tables():
            return
        table = source_table_spec(self._source)
        stored_columns = self._lake.describe(table.name).schema.names
        conditions = [
            Condition(PARTITION_COLUMN, "==", self._partition),
            Condition(OFFSET_COLUMN, ">=", offsets[0]),
            Condition(OFFSET_COLUMN, "<=", offsets[-1]),
            Condition(OFFSET_COLUMN, "in", offsets),
        ]
        columns = [name for name in (*self._columns, OFFSET_COLUMN) if name in stored_columns]
        yield table.conform(self._lake.scan(table.name, columns=columns, where=conditions))

    def _digests(self, events: pa.Table) -> Words:
        return row_digests([*typed_columns(events, self._source, self._columns).values()])


def _batch_offsets(offsets: Sequence[int]) -> list[list[int]]:
    """Splits sorted offsets into batches that can each be fetched in one log read."""
    batches: list[list[int]] = []
    for offset in offsets:
        if not batches or offset - batches[-1][0] >= _READ_EVENTS:
            batches.append([])
        batches[-1].append(offset)
    return batches
