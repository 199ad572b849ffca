"""Reads a joined source's accepted events from its log, in arrival order."""

from __future__ import annotations

import logging
from collections.abc import Iterator, Sequence

import pyarrow as pa

from tondo.features.algebra.view import EventRow, ViewAlgebra, event_ids, to_micros_array
from tondo.features.errors import NotFound, Unavailable
from tondo.features.offline.lake import Lake
from tondo.features.online.store import Cell, Version
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.classifier import EventBlock, EventClassifier
from tondo.features.stream.generation import JoinPosition
from tondo.features.stream.ids import SeenIds, id_digests
from tondo.features.stream.landing import BLOCK
from tondo.features.stream.log import EventLog, first_retained_offset
from tondo.features.stream.replay import read_expired_blocks
from tondo.features.stream.tail_ids import TailIdCache

_log = logging.getLogger("tondo.stream")


class Missed(Unavailable):
    """Raised when an event appears in the log too late to be included in a join."""


class SourceFollower:
    """Reads the events of a view's source that are not in the view's tail.

    ``tail`` is the tail's version. ``space`` is the checkpoint space for the ids of the events
    read. ``tolerance`` is in µs.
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
    ) -> None:
        self._algebra, self._tail, self._log, self._lake = algebra, tail, log, lake
        source = algebra.source
        self._tail_ids = tail_ids.open(source, tail)
        self._classifiers = [
            EventClassifier(source, partition, tolerance=tolerance, quarantined={})
            for partition in range(source.partitions)
        ]
        self._seen_ids = [
            SeenIds(checkpoint, f"{space}/{partition}")
            for partition in range(source.partitions if source.id_columns else 0)
        ]
        self.reading = position
        self._expired_rows = sorted(self._read_expired_rows(), key=_available_at, reverse=True)

    def read_rows_before(self, time: int) -> list[EventRow]:
        """Returns the unread rows appended before ``time`` (UTC µs).

        Raises Missed if any row should have been returned by an earlier call.
        """
        watermark, offsets = self.reading.through, list(self.reading.offsets)
        if time <= watermark:
            return []
        rows = []
        while self._expired_rows and _available_at(self._expired_rows[-1]) < time:
            rows.append(self._expired_rows.pop())
        for partition, offset in enumerate(offsets):
            end = self._log.offset_at(partition, time)
            for block in self._read_blocks(partition, offset, end, watermark):
                rows += self._accepted_rows(block, partition)
            offsets[partition] = max(offset, end)
        self.reading = JoinPosition(time, self.reading.snapshot, tuple(offsets))
        return sorted(rows, key=_available_at)

    def changes(self) -> dict[str, Sequence[Cell]]:
        """Returns the unsaved event ids, grouped by checkpoint space."""
        return {ids.space: list(ids.changes()) for ids in self._seen_ids}

    def mark_saved(self) -> None:
        """Marks the pending event ids as saved to the checkpoint."""
        for ids in self._seen_ids:
            ids.mark_saved()

    def _read_expired_rows(self) -> Iterator[EventRow]:
        """Yields unread rows from the lake that have expired from the log."""
        source, watermark = self._algebra.source, self.reading.through
        for partition in range(source.partitions):
            first_offset = first_retained_offset(self._log, partition)
            for block in read_expired_blocks(
                self._lake, source, partition, watermark, first_offset, BLOCK
            ):
                yield from self._accepted_rows(block, partition)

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

    def _accepted_rows(self, block: EventBlock, partition: int) -> list[EventRow]:
        """Returns a block's accepted rows, skipping any that cannot be computed."""
        source = self._algebra.source
        if self._seen_ids:
            ids = block.ids or id_digests(event_ids(block.events, source))
            block = self._seen_ids[partition].mark_duplicates(block, ids)
        events = block.accepted_events
        mask = to_micros_array(events.column(source.available_at)) >= self._tail.cut
        if self._tail_ids is not None and block.accepted_ids is not None:
            mask &= ~self._tail_ids.contains(block.accepted_ids)
        events = events.filter(pa.array(mask))
        try:
            return list(self._algebra.rows(events))
        except Exception:
            return [
                row for n in range(len(events)) for row in self._to_event_rows(events.slice(n, 1))
            ]

    def _to_event_rows(self, event: pa.Table) -> list[EventRow]:
        try:
            return list(self._algebra.rows(event))
        except Exception as error:
            _log.warning(
                "cannot join an event from source %s", self._algebra.source.name, exc_info=error
            )
            return []


def _available_at(row: EventRow) -> int:
    return row.order[1]
