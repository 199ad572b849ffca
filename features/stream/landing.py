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
from tondo.features.offline.lake import (
    MARK_PREFIX,
    OFFSET_COLUMN,
    Lake,
    TableSpec,
    source_table_spec,
)
from tondo.features.stream.classifier import EventBlock
from tondo.features.stream.conflicts import ConflictFinder
from tondo.features.stream.message_letters import stream_dead_letter_spec

BLOCK = 10_000
GC_THRESHOLD = 5 * BLOCK
"""A worker's garbage collection threshold, set above the number of objects in a block.

Reference counting frees events, and scanning them for cycles took 20% of a worker's time.
"""
BlockReader = Callable[[int, int], EventBlock | None]
"""Reads and classifies events, given an offset and a limit. Returns None at the end of the log."""


@dataclass(frozen=True, slots=True)
class LandingProgress:
    """The exclusive end offsets of the accepted events and dead letters in the lake."""

    rows: int = 0
    letters: int = 0

    @property
    def committed_offset(self) -> int:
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
        conflict_finder: ConflictFinder,
    ) -> None:
        self._lake = lake
        self._rows = source_table_spec(source)
        self._dead_letter_table = stream_dead_letter_spec(source)
        self._partition_name = f"{source.stream}/{partition}"
        self._offset_key = _offset_summary_key(source, partition)
        self._read_block = read_block
        self._conflict_finder = conflict_finder

    def marked(self, last_progress: LandingProgress) -> LandingProgress:
        """Returns the write progress recorded in the lake, or ``last_progress`` if it is later."""
        return _merge_progress(last_progress, self._read_committed_offsets())

    def land(self, last_progress: LandingProgress, end_offset: int) -> tuple[LandingProgress, int]:
        """Writes events before the offset ``end_offset`` and returns (progress, rows written).

        ``last_progress`` is the progress from the last call, if any. Raises Conflict if another
        process is writing the same partition, and Unavailable on a storage failure. Retrying never
        duplicates events.
        """
        if last_progress.committed_offset >= end_offset:
            return last_progress, 0
        lake_progress = self._read_committed_offsets()
        start = _merge_progress(last_progress, lake_progress)
        if start.committed_offset >= end_offset:
            return start, 0
        write_range = _LandingRange(start, lake_progress, end_offset)
        tables = self._read_accepted_events(write_range)
        first_table = next(tables, None)
        if first_table is None:
            self._store_dead_letters(write_range)
        else:
            self._lake.create(self._rows)
            data = chain([first_table], tables, self._store_dead_letters_lazily(write_range))
            self._append(self._rows, data, lake_progress.rows, end_offset)
        return LandingProgress(
            max(start.rows, end_offset), max(start.letters, end_offset)
        ), write_range.rows

    def _read_accepted_events(self, write_range: _LandingRange) -> Iterator[pa.Table]:
        offset = write_range.after.committed_offset
        while offset < write_range.to:
            block = self._read_block(offset, min(BLOCK, write_range.to - offset))
            if block is None:
                return
            offset = block.end
            conflicts = self._conflict_finder.find_conflicts(block)
            dead_letters = _drop_events_before(
                block.letters(self._partition_name, conflicts), write_range.after.letters
            )
            if dead_letters.num_rows:
                write_range.letters.append(dead_letters)
            rows = _drop_events_before(block.accepted_events, write_range.after.rows)
            if rows.num_rows:
                write_range.rows += rows.num_rows
                yield rows

    def _store_dead_letters_lazily(self, write_range: _LandingRange) -> Iterator[pa.Table]:
        """Stores the buffered dead letters just before the rows are committed. Yields nothing."""
        self._store_dead_letters(write_range)
        yield from ()

    def _store_dead_letters(self, write_range: _LandingRange) -> None:
        if write_range.letters:
            self._lake.create(self._dead_letter_table)
            self._append(
                self._dead_letter_table,
                write_range.letters,
                write_range.marks.letters,
                write_range.to,
            )

    def _append(self, table: TableSpec, data: Any, previous_offset: int, end_offset: int) -> None:
        # Quota accounting recognizes streamed events by this digest format.
        digest = f"{self._partition_name}/{previous_offset}"
        self._lake.append(
            table.name, data, digest=digest, summary={self._offset_key: str(end_offset)}
        )

    def _read_committed_offsets(self) -> LandingProgress:
        return LandingProgress(
            self._read_committed_offset(self._rows),
            self._read_committed_offset(self._dead_letter_table),
        )

    def _read_committed_offset(self, table: TableSpec) -> int:
        if table.name not in self._lake.tables():
            return 0
        return int(self._lake.describe(table.name).summary.get(self._offset_key, 0))


def landed_offsets(summaries: Sequence[Mapping[str, str]], source: Source) -> list[int]:
    """Reads each partition's committed log offset from a source's table summaries."""
    return [
        max(
            (int(summary.get(_offset_summary_key(source, partition), 0)) for summary in summaries),
            default=0,
        )
        for partition in range(source.partitions)
    ]


def _offset_summary_key(source: Source, partition: int) -> str:
    return f"{MARK_PREFIX}{source.stream}.{partition}"


def _merge_progress(left: LandingProgress, right: LandingProgress) -> LandingProgress:
    rows = max(left.rows, right.rows)
    # Dead letters are committed before rows, so they are complete at least up to the row mark.
    return LandingProgress(rows, max(left.letters, right.letters, rows))


def _drop_events_before(events: pa.Table, offset: int) -> pa.Table:
    if not events.num_rows or events.column(OFFSET_COLUMN)[0].as_py() >= offset:
        return events
    return events.filter(pc.greater_equal(events.column(OFFSET_COLUMN), offset))
