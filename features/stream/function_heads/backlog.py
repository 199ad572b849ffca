"""Rereads the events that a processor has accepted, for a head that follows behind it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.view import event_ids, to_micros_array
from tondo.features.definitions.sources import Source
from tondo.features.errors import Unavailable
from tondo.features.offline.lake import OFFSET_COLUMN, PARTITION_COLUMN, Condition, Lake
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.classifier import ACCEPTED, EventBlock, EventClassifier
from tondo.features.stream.duplicate_window import SameTimeCopies
from tondo.features.stream.ids import SeenIds, id_digests
from tondo.features.stream.landing import BLOCK
from tondo.features.stream.log import (
    MIN_TIMESTAMP,
    EventLog,
    first_retained_offset,
    missing_event_error,
)


@dataclass(frozen=True, slots=True)
class PartitionHistory:
    """Where a partition's past events are. Those before ``landed_offset()`` are in the lake."""

    source: Source
    partition: int
    log: EventLog
    lake: Lake
    checkpoint: Checkpoint
    classifier: EventClassifier
    landed_offset: Callable[[], int]

    def offset_at(self, time: int) -> int:
        """Returns the first offset at or after ``time`` (UTC µs), even if it has left the log."""
        offset = self.log.offset_at(self.partition, time)
        if offset == 0 or offset > first_retained_offset(self.log, self.partition):
            return offset
        conditions = [
            Condition(OFFSET_COLUMN, "<", offset),
            Condition(self.source.available_at, ">=", time),
        ]
        offsets = self.scan([OFFSET_COLUMN], conditions).column(OFFSET_COLUMN)
        return int(pc.min(offsets).as_py()) if len(offsets) else offset

    def scan(self, columns: list[str], conditions: list[Condition]) -> pa.Table:
        """Returns the partition's matching events from the lake."""
        if self.source.table not in self.lake.tables():  # no event was ever accepted
            return pa.table(dict.fromkeys(columns, pa.nulls(0)))
        table = LakeEvents(self.lake, self.source.table)
        conditions = [Condition(PARTITION_COLUMN, "==", self.partition), *conditions]
        return table.scan(table.latest(), columns, conditions)


class Backlog:
    """Reads accepted events from the log, or from the lake once retention has removed them.

    ``offset`` is the offset of the next event to read.
    """

    def __init__(self, history: PartitionHistory, offset: int) -> None:
        self._history, self.offset = history, offset
        self._buffer, self._buffer_end = pa.table({}), offset
        self._same_time_copies = SameTimeCopies(
            history.source, history.partition, history.log, history.classifier
        )

    def read(self, limit: int, end: int) -> EventBlock:
        """Advances towards ``end``, which must be checkpointed, by up to ``limit`` accepted events.

        The block may be empty.
        """
        if not self._buffer.num_rows:
            self._buffer, self._buffer_end = self._read_until(min(end, self.offset + BLOCK))
        count = min(limit, self._buffer.num_rows)
        events, self._buffer = self._buffer.slice(0, count), self._buffer.slice(count)
        next_offsets = self._buffer.column(OFFSET_COLUMN)
        self.offset = next_offsets[0].as_py() if len(next_offsets) else self._buffer_end
        source, outcomes = self._history.source, np.full(count, ACCEPTED, dtype=np.int8)
        if not count:
            return EventBlock(events, outcomes, {}, self.offset, MIN_TIMESTAMP)
        newest = int(to_micros_array(events.column(source.available_at))[-1])
        ids = id_digests(event_ids(events, source)) if source.id_columns else None
        return EventBlock(events, outcomes, {}, self.offset, newest, ids)

    def _read_until(self, end: int) -> tuple[pa.Table, int]:
        history, source = self._history, self._history.source
        first_offset = first_retained_offset(history.log, history.partition)
        if self.offset < first_offset:
            return self._read_expired(min(end, first_offset)), min(end, first_offset)
        events = history.log.read(history.partition, self.offset, end - self.offset)
        if not events:
            raise missing_event_error(self.offset, "log", f"{source.stream}/{history.partition}")
        if source.duplicate_window is not None:
            block = self._same_time_copies.classify(events)
        else:
            block = history.classifier(events)
            if source.id_columns:
                ids = id_digests(event_ids(block.events, source))
                block = SeenIds(history.checkpoint).mark_duplicates(block, ids)
        return block.accepted_events, block.end

    def _read_expired(self, end: int) -> pa.Table:
        history = self._history
        if history.landed_offset() < end:
            raise Unavailable(f"event {end - 1} has left the log, and is not in the lake")
        columns = [*history.source.columns, PARTITION_COLUMN, OFFSET_COLUMN]
        offsets = [Condition(OFFSET_COLUMN, ">=", self.offset), Condition(OFFSET_COLUMN, "<", end)]
        return history.scan(columns, offsets).sort_by(OFFSET_COLUMN)
