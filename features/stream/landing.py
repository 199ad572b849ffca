"""Lands events from the log in the lake: accepted events and dead letters, each exactly once.

The summary of a table has a mark for each partition: the offset up to which it has landed. The mark
is in the same snapshot as the rows, so that a crash neither loses nor repeats an event. Each
snapshot also records the mark that it started from, which a table accepts only once. So if two
processes land the same partition, one of them fails.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.sources import Source
from tondo.features.offline.lake import MARK, OFFSET, Lake, TableSpec, source_table
from tondo.features.stream.conflicts import ConflictFinder
from tondo.features.stream.message_letters import letter_table
from tondo.features.stream.screen import Block

BLOCK = 10_000
ALLOCATIONS = 5 * BLOCK
"""The new objects after which a worker's garbage collector runs: more than a block has.

Events are freed without it, and scanning them took a fifth of a worker's time.
"""
Judge = Callable[[int, int], Block | None]
"""Returns judged events from an offset on, up to a limit; None at the end."""


@dataclass(frozen=True, slots=True)
class Landed:
    """The offsets before which all accepted events and all dead letters have landed."""

    rows: int = 0
    letters: int = 0

    @property
    def whole(self) -> int:
        """The offset before which both have landed."""
        return min(self.rows, self.letters)


@dataclass(slots=True)
class _Range:
    """The events to land, the marks of the tables, and the dead letters found so far."""

    after: Landed
    marks: Landed
    to: int
    letters: list[pa.Table] = field(default_factory=list)
    rows: int = 0


class Lander:
    """Commits one partition's events; each partition must have only one."""

    def __init__(
        self, source: Source, partition: int, lake: Lake, judge: Judge, conflicts: ConflictFinder
    ) -> None:
        self._lake = lake
        self._rows = source_table(source)
        self._letters = letter_table(source)
        self._place = f"{source.stream}/{partition}"
        self._mark = _mark_of(source, partition)
        self._judge = judge
        self._conflicts = conflicts

    def marked(self, known: Landed) -> Landed:
        """How far landing has come: by the tables' marks, or ``known`` if that is further."""
        return _further(known, self._marks())

    def land(self, known: Landed, to: int) -> tuple[Landed, int]:
        """Lands everything before ``to``; returns how far it has come, and the number of new rows.

        ``known`` is the result of an earlier call, or empty. Raises Conflict if another process
        lands the partition at the same time, Unavailable if the lake's storage fails. What has
        landed stays and is not repeated.
        """
        if known.whole >= to:
            return known, 0
        marks = self._marks()
        after = _further(known, marks)
        if after.whole >= to:
            return after, 0
        todo = _Range(after, marks, to)
        tables = self._accepted(todo)
        first = next(tables, None)
        if first is None:
            self._store_letters(todo)
        else:
            self._lake.create(self._rows)
            data = chain([first], tables, self._letters_last(todo))
            self._append(self._rows, data, marks.rows, to)
        return Landed(max(after.rows, to), max(after.letters, to)), todo.rows

    def _accepted(self, todo: _Range) -> Iterator[pa.Table]:
        offset = todo.after.whole
        while offset < todo.to:
            block = self._judge(offset, min(BLOCK, todo.to - offset))
            if block is None:
                return
            offset = block.end
            conflicts = self._conflicts.reasons(block)
            letters = _from(block.letters(self._place, conflicts), todo.after.letters)
            if letters.num_rows:
                todo.letters.append(letters)
            rows = _from(block.accepted, todo.after.rows)
            if rows.num_rows:
                todo.rows += rows.num_rows
                yield rows

    def _letters_last(self, todo: _Range) -> Iterator[pa.Table]:
        """Stores the dead letters when all are known, just before the rows are committed."""
        self._store_letters(todo)
        yield from ()

    def _store_letters(self, todo: _Range) -> None:
        if todo.letters:
            self._lake.create(self._letters)
            self._append(self._letters, todo.letters, todo.marks.letters, todo.to)

    def _append(self, table: TableSpec, data: Any, mark: int, to: int) -> None:
        digest = f"{self._place}/{mark}"  # quotas recognize landed events by this form
        self._lake.append(table.name, data, digest=digest, summary={self._mark: str(to)})

    def _marks(self) -> Landed:
        return Landed(self._marked(self._rows), self._marked(self._letters))

    def _marked(self, table: TableSpec) -> int:
        if table.name not in self._lake.tables():
            return 0
        return int(self._lake.describe(table.name).summary.get(self._mark, 0))


def landed_offsets(summaries: Sequence[Mapping[str, str]], source: Source) -> list[int]:
    """For each partition, the end of the last landed events, by the marks of a source's tables."""
    return [
        max((int(summary.get(_mark_of(source, partition), 0)) for summary in summaries), default=0)
        for partition in range(source.partitions)
    ]


def _mark_of(source: Source, partition: int) -> str:
    return f"{MARK}{source.stream}.{partition}"


def _further(one: Landed, other: Landed) -> Landed:
    rows = max(one.rows, other.rows)
    # Without dead letters their mark does not move, but rows are committed after the letters.
    return Landed(rows, max(one.letters, other.letters, rows))


def _from(events: pa.Table, offset: int) -> pa.Table:
    if not events.num_rows or events.column(OFFSET)[0].as_py() >= offset:
        return events
    return events.filter(pc.greater_equal(events.column(OFFSET), offset))
