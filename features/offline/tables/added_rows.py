"""Finds the rows that a table gained and lost between two snapshots, from the files that differ."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from itertools import pairwise
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.offline.lake import Condition, Lake
from tondo.features.offline.tables.changes import (
    Changes,
    ReadTables,
    chain_readers,
    has_rows,
    ranges_between,
)
from tondo.features.offline.tables.event_files import group_files
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.offline.tables.row_digests import row_digests

_BATCH_ROWS = 500_000
MAX_COMPARED_ROWS = 10_000_000
"""The maximum number of rows to compare on each side when files were rewritten."""


class NotAppendOnly(Exception):
    """A table's changes cannot be described as added rows. The message gives the reason."""


def snapshot_rows(lake: Lake, table: str, snapshot: int) -> int | None:
    """Returns a snapshot's row count, or None if it has expired. Snapshot 0 is empty."""
    counts = {0: 0} | {entry.id: entry.rows for entry in lake.history(table).snapshots}
    return counts.get(snapshot)


class AddedRows:
    """Finds a table's added rows, considering only ``columns`` and the rows that match ``where``.

    Snapshots that must be read are pinned until ``pins`` is closed.
    """

    def __init__(
        self,
        lake: Lake,
        table: str,
        columns: Sequence[str],
        where: Sequence[Condition],
        pins: ExitStack,
    ) -> None:
        self._lake = lake
        self._table = table
        self._columns = columns
        self._where = where
        self._pins = pins

    def between(self, old: int, new: int) -> list[ReadTables]:
        """Returns readers for the added rows. Raises NotAppendOnly if any row was removed."""
        changes = cancel_rewrites(self.changes(old, new), self._table)
        check_append_only(changes, self._table)
        return [changes.added]

    def changes(self, old: int, new: int) -> Changes:
        """Returns the rows of the files that differ, other than by compaction."""
        readers = []
        for ends in ranges_between(old, new, self._compactions(old, new)):
            for snapshot in ends:
                self._pins.enter_context(self._lake.reading(self._table, snapshot))
            readers.append(self._changed_files(*ends))
        return Changes(
            removed=chain_readers([removed for removed, _ in readers]),
            added=chain_readers([added for _, added in readers]),
            before=partial(LakeEvents(self._lake, self._table).pieces, old),
        )

    def _compactions(self, old: int, new: int) -> Iterator[tuple[int, int]]:
        snapshots = self._lake.history(self._table).snapshots
        ids = [snapshot.id for snapshot in snapshots]
        first_index = ids.index(old) if old else 0  # snapshot 0 is the empty table
        end_index = ids.index(new) + 1 if new else 0
        for before, after in pairwise(snapshots[first_index:end_index]):
            # Expired snapshots between the two could hide other changes.
            if after.kind == "compact" and (before.until, before.rows) == (after.at, after.rows):
                yield before.id, after.id

    def _changed_files(self, old: int, new: int) -> tuple[ReadTables, ReadTables]:
        """Returns readers for the files that only ``old`` has, and those that only ``new`` has."""
        lake: Any = self._lake
        if not hasattr(lake, "files"):
            read = partial(
                LakeEvents(lake, self._table).pieces, columns=self._columns, where=self._where
            )
            return partial(read, old), partial(read, new)

        def list_files(snapshot: int) -> list[Any]:
            return lake.files(self._table, snapshot=snapshot, where=self._where) if snapshot else []

        def read_except(files: list[Any], excluded_files: list[Any]) -> Iterator[pa.Table]:
            excluded_paths = {file.path for file in excluded_files}
            if files := [file for file in files if file.path not in excluded_paths]:
                for group in group_files(files, _BATCH_ROWS):
                    yield lake.read(self._table, group, columns=self._columns, where=self._where)

        old_files, new_files = list_files(old), list_files(new)
        return partial(read_except, old_files, new_files), partial(
            read_except, new_files, old_files
        )


def check_append_only(changes: Changes, table: str) -> None:
    """Raises NotAppendOnly if the result of ``cancel_rewrites`` has a removed row."""
    if has_rows(changes.removed()):
        raise NotAppendOnly(f"rows of table {table} were replaced or deleted")


def cancel_rewrites(changes: Changes, table: str) -> Changes:
    """Cancels one added row for each equal removed row. Raises NotAppendOnly for too many."""
    removed = _digests(changes.removed(), table)
    if not removed.size:
        return replace(changes, removed=chain_readers([]))
    digests = np.concatenate([removed, _digests(changes.added(), table)], axis=1)
    order = np.lexsort(digests)
    digests = digests[:, order]
    starts = np.flatnonzero(np.r_[True, (digests[:, 1:] != digests[:, :-1]).any(axis=0)])
    gains = np.add.reduceat(np.where(order < removed.shape[1], -1, 1), starts)

    def select(read: ReadTables, counts: npt.NDArray[np.int64]) -> ReadTables:
        keys = _sort_keys(digests[:, starts[counts > 0]])
        return partial(_take_copies, read, keys, counts[counts > 0], table)

    return Changes(select(changes.removed, -gains), select(changes.added, gains), changes.before)


def _take_copies(
    read: ReadTables, keys: npt.NDArray[np.bytes_], counts: npt.NDArray[np.int64], table: str
) -> Iterator[pa.Table]:
    """Yields ``counts[i]`` of the rows whose digest is ``keys[i]``, which are sorted."""
    remaining = counts.copy()
    for rows in read() if len(keys) else ():
        row_keys = _sort_keys(_digests([rows], table))
        slots = np.minimum(keys.searchsorted(row_keys), len(keys) - 1)
        matches = np.flatnonzero(keys[slots] == row_keys)
        matches = matches[np.argsort(slots[matches])]
        slots = slots[matches]
        ranks = np.arange(len(slots)) - slots.searchsorted(slots)
        yield rows.take(np.sort(matches[ranks < remaining[slots]]))
        np.subtract.at(remaining, slots, 1)


def _sort_keys(digests: npt.NDArray[np.uint64]) -> npt.NDArray[np.bytes_]:
    """Converts digests to single values that have the order of ``np.lexsort``."""
    return np.frombuffer(digests[::-1].T.astype(">u8").tobytes(), "S16")


def _digests(tables: Iterable[pa.Table], table: str) -> npt.NDArray[np.uint64]:
    digests, count = [np.empty((2, 0), np.uint64)], 0
    for rows in tables:
        if not rows.num_rows:
            continue
        count += rows.num_rows
        if count > MAX_COMPARED_ROWS or any(map(pa.types.is_map, rows.schema.types)):
            raise NotAppendOnly(f"the data files of table {table} were rewritten")
        digests.append(row_digests([column.combine_chunks() for column in rows.columns]))
    return np.concatenate(digests, axis=1)
