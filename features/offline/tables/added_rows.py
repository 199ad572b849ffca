"""Finds the rows that a lake table gained between two snapshots, from the files that differ."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import pairwise
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.offline.events import LakeEvents, group_files
from tondo.features.offline.lake import Condition, Lake
from tondo.features.offline.loading.known_rows import row_digests

_BATCH_ROWS = 500_000
MAX_COMPARED_ROWS = 10_000_000
"""The maximum number of rows to compare on each side when files were rewritten."""

ReadTables = Callable[[], Iterator[pa.Table]]
"""Reads some rows in batches. Every call yields the same rows in the same order."""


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
        return [self._difference(*ends) for ends in self._ranges_without_compactions(old, new)]

    def _ranges_without_compactions(self, old: int, new: int) -> Iterator[tuple[int, int]]:
        """Splits a range of snapshots at compactions, which rewrite files but change no rows."""
        snapshots = self._lake.history(self._table).snapshots
        ids = [snapshot.id for snapshot in snapshots]
        first_index = ids.index(old) if old else 0  # snapshot 0 is the empty table
        end_index = ids.index(new) + 1 if new else 0
        start = old
        for before, after in pairwise(snapshots[first_index:end_index]):
            # Expired snapshots between the two could hide other changes.
            if after.kind == "compact" and (before.until, before.rows) == (after.at, after.rows):
                if start != before.id:
                    yield start, before.id
                start = after.id
        if start != new:
            yield start, new

    def _difference(self, old: int, new: int) -> ReadTables:
        for snapshot in (old, new):
            self._pins.enter_context(self._lake.reading(self._table, snapshot))
        read_removed, read_added = self._changed_files(old, new)
        removed = self._digests(read_removed())
        if not removed.size:
            return read_added
        is_new = _subtract(self._digests(read_added()), removed)
        if is_new is None:
            raise NotAppendOnly(f"rows of table {self._table} were replaced or deleted")

        def read_new() -> Iterator[pa.Table]:
            start = 0
            for rows in read_added() if is_new.any() else ():
                yield rows.filter(pa.array(is_new[start : start + rows.num_rows]))
                start += rows.num_rows

        return read_new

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

    def _digests(self, tables: Iterable[pa.Table]) -> npt.NDArray[np.uint64]:
        digests, count = [np.empty((2, 0), np.uint64)], 0
        for rows in tables:
            if not rows.num_rows:
                continue
            count += rows.num_rows
            if count > MAX_COMPARED_ROWS or any(map(pa.types.is_map, rows.schema.types)):
                raise NotAppendOnly(f"the data files of table {self._table} were rewritten")
            digests.append(row_digests([column.combine_chunks() for column in rows.columns]))
        return np.concatenate(digests, axis=1)


def _subtract(
    added: npt.NDArray[np.uint64], removed: npt.NDArray[np.uint64]
) -> npt.NDArray[np.bool_] | None:
    """Cancels one added row for each equal removed row, and returns a mask of the rest.

    Returns None if a removed row has no counterpart.
    """
    removed_count = removed.shape[1]
    digests = np.concatenate([removed, added], axis=1)
    order = np.lexsort(digests)  # stable, so each run of equal rows starts with the removed ones
    digests = digests[:, order]
    starts = np.flatnonzero(np.r_[True, (digests[:, 1:] != digests[:, :-1]).any(axis=0)])
    sizes = np.diff(starts, append=len(order))
    paired_counts = 2 * np.add.reduceat(order < removed_count, starts, dtype=np.int64)
    if (paired_counts > sizes).any():
        return None
    is_new = np.empty(len(order), dtype=bool)
    is_new[order] = np.arange(len(order)) >= np.repeat(starts + paired_counts, sizes)
    return is_new[removed_count:]
