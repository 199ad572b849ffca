"""Writes ("lands") accepted events and dead letters from the log to the lake exactly once.

Each table's summary stores a mark per partition: the log offset written so far. The mark is
committed in the same snapshot as the rows, so a crash cannot lose or duplicate events. The previous
mark serves as the commit's idempotency key, so if two processes write the same partition, one
commit fails.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.sources import Source
from tondo.features.offline.lake import MARK_PREFIX, OFFSET, Lake, TableSpec, source_table
from tondo.features.stream.conflicts import ConflictFinder
from tondo.features.stream.message_letters import stream_dead_letter_table
from tondo.features.stream.screen import Block

BLOCK = 10_000
GC_THRESHOLD = 5 * BLOCK
"""A worker's garbage collection threshold, set above the number of objects in a block.

Reference counting frees events, and scanning them for cycles took 20% of a worker's time.
"""
BlockReader = Callable[[int, int], Block | None]
"""Reads and classifies events, given an offset and a limit. Returns None at the end of the log."""


@dataclass(frozen=True, slots=True)
class LandingProgress:
    """The exclusive end offsets of the accepted events and dead letters in the lake."""

    rows: int = 0
    letters: int = 0

    @property
    def whole(self) -> int:
        """The offset up to which both accepted events and dead letters are in the lake."""
        return min(self.rows, self.letters)


@dataclass(slots=True)
class _LandingRange:
    """An in-progress lake write: its offset range, row count and buffered dead letters."""

    after: LandingProgress
    marks: LandingProgress
    to: int
    letters: list[pa.Table] = field(default_factory=list)
    rows: int = 0


class PartitionLakeWriter:
    """Commits a partition's events to the lake. Use only one instance per partition."""

    def __init__(
        self,
        source: Source,
        partition: int,
        lake: Lake,
        read_block: BlockReader,
        conflicts: ConflictFinder,
    ) -> None:
        self._lake = lake
        self._rows = source_table(source)
        self._dead_letter_table = stream_dead_letter_table(source)
        self._partition_name = f"{source.stream}/{partition}"
        self._mark = _mark_key(source, partition)
        self._read_block = read_block
        self._conflicts = conflicts

    def marked(self, previous: LandingProgress) -> LandingProgress:
        """Returns the write progress recorded in the lake, or ``previous`` if that is later."""
        return _merge_progress(previous, self._read_marks())

    def land(self, previous: LandingProgress, end_offset: int) -> tuple[LandingProgress, int]:
        """Writes events before the offset ``end_offset`` and returns (progress, rows written).

        ``previous`` is the progress from the last call, if any. Raises Conflict if another process
        is writing the same partition, and Unavailable on a storage failure. Retrying never
        duplicates events.
        """
        if previous.whole >= end_offset:
            return previous, 0
        marks = self._read_marks()
        start = _merge_progress(previous, marks)
        if start.whole >= end_offset:
            return start, 0
        pending = _LandingRange(start, marks, end_offset)
        tables = self._read_accepted(pending)
        first_table = next(tables, None)
        if first_table is None:
            self._store_letters(pending)
        else:
            self._lake.create(self._rows)
            data = chain([first_table], tables, self._store_letters_lazily(pending))
            self._append(self._rows, data, marks.rows, end_offset)
        return LandingProgress(
            max(start.rows, end_offset), max(start.letters, end_offset)
        ), pending.rows

    def _read_accepted(self, pending: _LandingRange) -> Iterator[pa.Table]:
        offset = pending.after.whole
        while offset < pending.to:
            block = self._read_block(offset, min(BLOCK, pending.to - offset))
            if block is None:
                return
            offset = block.end
            conflicts = self._conflicts.reasons(block)
            letters = _drop_before(
                block.letters(self._partition_name, conflicts), pending.after.letters
            )
            if letters.num_rows:
                pending.letters.append(letters)
            rows = _drop_before(block.accepted, pending.after.rows)
            if rows.num_rows:
                pending.rows += rows.num_rows
                yield rows

    def _store_letters_lazily(self, pending: _LandingRange) -> Iterator[pa.Table]:
        """Stores the buffered dead letters just before the rows are committed. Yields nothing."""
        self._store_letters(pending)
        yield from ()

    def _store_letters(self, pending: _LandingRange) -> None:
        if pending.letters:
            self._lake.create(self._dead_letter_table)
            self._append(
                self._dead_letter_table, pending.letters, pending.marks.letters, pending.to
            )

    def _append(self, table: TableSpec, data: Any, previous_offset: int, end_offset: int) -> None:
        # Quota accounting recognizes streamed events by this digest format.
        digest = f"{self._partition_name}/{previous_offset}"
        self._lake.append(table.name, data, digest=digest, summary={self._mark: str(end_offset)})

    def _read_marks(self) -> LandingProgress:
        return LandingProgress(
            self._read_mark(self._rows), self._read_mark(self._dead_letter_table)
        )

    def _read_mark(self, table: TableSpec) -> int:
        if table.name not in self._lake.tables():
            return 0
        return int(self._lake.describe(table.name).summary.get(self._mark, 0))


def landed_offsets(summaries: Sequence[Mapping[str, str]], source: Source) -> list[int]:
    """Reads each partition's committed log offset from a source's table summaries."""
    return [
        max((int(summary.get(_mark_key(source, partition), 0)) for summary in summaries), default=0)
        for partition in range(source.partitions)
    ]


def _mark_key(source: Source, partition: int) -> str:
    return f"{MARK_PREFIX}{source.stream}.{partition}"


def _merge_progress(left: LandingProgress, right: LandingProgress) -> LandingProgress:
    rows = max(left.rows, right.rows)
    # Dead letters are committed before rows, so they are complete at least up to the row mark.
    return LandingProgress(rows, max(left.letters, right.letters, rows))


def _drop_before(events: pa.Table, offset: int) -> pa.Table:
    if not events.num_rows or events.column(OFFSET)[0].as_py() >= offset:
        return events
    return events.filter(pc.greater_equal(events.column(OFFSET), offset))
