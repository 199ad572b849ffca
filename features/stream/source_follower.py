"""Reads a joined source's accepted events from its log, in arrival order."""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.view import EventRow, ViewAlgebra, event_ids, to_micros_array
from tondo.features.errors import NotFound, Unavailable
from tondo.features.offline.lake import Lake
from tondo.features.online.provenance import Version
from tondo.features.online.store import Cell
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.classifier import EventBlock, EventClassifier
from tondo.features.stream.generation import JoinPosition
from tondo.features.stream.head_filter import HeadFilter, head_boundary
from tondo.features.stream.ids import SeenIds, id_digests
from tondo.features.stream.landing import BLOCK
from tondo.features.stream.log import MIN_TIMESTAMP, EventLog, first_retained_offset
from tondo.features.stream.replay import read_expired_blocks
from tondo.features.stream.tail_ids import TailIdCache

_log = logging.getLogger("tondo.stream")


class Missed(Unavailable):
    """Raised when an event appears in the log too late to be included in a join."""


class SourceFollower:
    """Reads the events of a view's source that are not in the view's tail.

    ``tail`` is the tail's version. ``space`` is the checkpoint space for the ids of the events
    read. ``tolerance`` is in µs. If the checkpoint belongs to a processor of this source,
    ``own_partition`` is its partition, and ``quarantined`` has the failed events in it.
    """

    def __init__(
        self,
        algebra: ViewAlgebra,
        tail: Version,
        position: JoinPosition,
        *,
        log: EventLog,
        lake: Lake,
        checkpoint: Checkpoint,
        tail_ids: TailIdCache,
        space: str,
        tolerance: int,
        own_partition: int | None,
        quarantined: Mapping[int, str],
    ) -> None:
        self._algebra, self._log, self._lake = algebra, log, lake
        self._checkpoint, self._own_partition = checkpoint, own_partition
        source = algebra.source
        excluded_ids, boundary = tail_ids.open(source, tail), head_boundary(lake, source, tail)
        self._filters = [
            HeadFilter(source, tail.cut, excluded_ids, checkpoint, f"{space}/{partition}", boundary)
            for partition in range(source.partitions)
        ]
        self._classifiers = [
            EventClassifier(
                source,
                partition,
                tolerance=tolerance,
                quarantined=quarantined if partition == own_partition else {},
            )
            for partition in range(source.partitions)
        ]
        self._seen_ids = [
            SeenIds(checkpoint, f"{space}/{partition}")
            for partition in range(source.partitions)
            if source.id_columns and source.duplicate_window is None
        ]
        self.reading = position
        self._expired_blocks = [
            deque(self._read_expired_blocks(partition)) for partition in range(source.partitions)
        ]

    def read_events_before(self, time: int) -> pa.Table | None:
        """Returns the unread events appended before ``time`` (UTC µs), if any, oldest first.

        Raises Missed if any row should have been returned by an earlier call.
        """
        watermark = self.reading.through
        return None if time <= watermark else self._read_events(time, watermark)

    def read_events_through(self, time: int) -> pa.Table | None:
        """Returns the unread events appended up to and including ``time``, if any, oldest first.

        These may be older than events returned earlier, so the caller must check their order.
        """
        return self._read_events(time + 1, MIN_TIMESTAMP)

    def to_rows(self, events: pa.Table) -> list[EventRow]:
        """Converts events to rows, skipping any that cannot be computed."""
        try:
            return list(self._algebra.rows(events))
        except Unavailable:  # a Python function cannot run, which is not the events' fault
            raise
        except Exception:
            return [
                row for n in range(len(events)) for row in self._to_event_rows(events.slice(n, 1))
            ]

    def _read_events(self, time: int, watermark: int) -> pa.Table | None:
        tables, offsets = [], list(self.reading.offsets)
        for partition, offset in enumerate(offsets):
            for block in self._pop_expired_blocks(partition, time):
                tables.append(self._accepted_events(block, partition))
            end = self._log.offset_at(partition, time)
            for block in self._read_blocks(partition, offset, end, watermark):
                tables.append(self._accepted_events(block, partition))
            offsets[partition] = max(offset, end)
        self.reading = JoinPosition(time, self.reading.snapshot, tuple(offsets))
        if not any(table.num_rows for table in tables):
            return None
        events = pa.concat_tables(tables, promote_options="permissive")
        return events.take(pc.sort_indices(events.column(self._algebra.source.available_at)))

    def changes(self) -> dict[str, Sequence[Cell]]:
        """Returns the unsaved event ids, grouped by checkpoint space."""
        changes = {space: ids for each in self._filters for space, ids in each.changes().items()}
        return changes | {ids.space: list(ids.changes()) for ids in self._seen_ids}

    def mark_saved(self) -> None:
        """Marks the pending event ids as saved to the checkpoint."""
        for ids in self._seen_ids:
            ids.mark_saved()
        for head_filter in self._filters:
            head_filter.mark_saved()

    def _read_expired_blocks(self, partition: int) -> Iterator[EventBlock]:
        """Yields unread events from the lake that have expired from the log."""
        first_offset = first_retained_offset(self._log, partition)
        return read_expired_blocks(
            self._lake, self._algebra.source, partition, self.reading.through, first_offset, BLOCK
        )

    def _pop_expired_blocks(self, partition: int, time: int) -> Iterator[EventBlock]:
        """Yields the expired events before ``time``. Later ids must not be saved as seen yet."""
        blocks = self._expired_blocks[partition]
        while blocks and blocks[0].newest < time:
            yield blocks.popleft()
        if blocks:
            times = to_micros_array(blocks[0].events.column(self._algebra.source.available_at))
            if count := int(times.searchsorted(time)):
                yield _slice_block(blocks[0], slice(count))
                blocks[0] = _slice_block(blocks[0], slice(count, None))

    def _read_blocks(
        self, partition: int, offset: int, end: int, watermark: int
    ) -> Iterator[EventBlock]:
        name = self._algebra.source.name
        while offset < end:
            try:
                events = self._log.read(partition, offset, min(BLOCK, end - offset))
            except NotFound as error:
                raise Missed(f"events from source {name} expired unread: {error.what}") from None
            if events[0].appended_at < watermark:
                raise Missed(f"an event from source {name} arrived too late to be joined")
            yield self._classifiers[partition](events)
            offset = events[-1].offset + 1

    def _accepted_events(self, block: EventBlock, partition: int) -> pa.Table:
        source = self._algebra.source
        if source.id_columns:
            ids = block.ids or id_digests(event_ids(block.events, source))
            block = replace(block, ids=ids)
            if self._seen_ids:
                if partition == self._own_partition:
                    # The processor also remembers originals that are no longer in the lake.
                    block = SeenIds(self._checkpoint).mark_duplicates(block, ids)
                block = self._seen_ids[partition].mark_duplicates(block, ids)
        events = self._filters[partition].select(block.accepted_events, block.accepted_ids)
        self._filters[partition].commit()
        return events

    def _to_event_rows(self, event: pa.Table) -> list[EventRow]:
        try:
            return list(self._algebra.rows(event))
        except Unavailable:
            raise
        except Exception as error:
            _log.warning(
                "cannot join an event from source %s", self._algebra.source.name, exc_info=error
            )
            return []


def _slice_block(block: EventBlock, rows: slice) -> EventBlock:
    return replace(
        block,
        events=block.events[rows],
        outcomes=block.outcomes[rows],
        ids=block.ids and block.ids[rows],
    )
