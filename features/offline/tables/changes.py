"""Describes how the rows of a table differ between two snapshots."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass

import pyarrow as pa

from tondo.features.offline.lake import Condition

ReadTables = Callable[[], Iterator[pa.Table]]
"""Reads some rows in batches. Every call yields the same rows, in any order."""
ReadSnapshot = Callable[[Sequence[str], Sequence[Condition]], Iterator[pa.Table]]
"""Reads some columns of a snapshot's matching rows, in at least one batch."""


class UnknownChanges(Exception):
    """A table's changes cannot be determined. The message gives the reason."""


@dataclass(frozen=True, slots=True)
class Changes:
    """The new snapshot has the rows of ``before``, plus ``added``, minus ``removed``.

    A row that was only rewritten may be both removed and added.
    """

    removed: ReadTables
    added: ReadTables
    before: ReadSnapshot


def chain_readers(readers: Sequence[ReadTables]) -> ReadTables:
    """Returns a reader for the rows of all readers."""
    return lambda: (rows for read in readers for rows in read())


def has_rows(tables: Iterable[pa.Table]) -> bool:
    """Whether there is any row. Stops reading at the first."""
    return any(rows.num_rows for rows in tables)


def ranges_between(
    old: int, new: int, compactions: Iterable[tuple[int, int]]
) -> list[tuple[int, int]]:
    """Splits a range of snapshots at compactions, which rewrite files but change no rows.

    ``compactions`` has the snapshots before and after each, oldest first.
    """
    ends = [old, *(snapshot for pair in compactions for snapshot in pair), new]
    return [(start, end) for start, end in zip(ends[::2], ends[1::2], strict=True) if start != end]
