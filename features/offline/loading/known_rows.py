"""Detects incoming rows that are already stored, for example from overlapping exports.

Rows are compared by hash. Only data files with overlapping event times are read, and other columns
are loaded only when timestamps match. An event id can recur with a different timestamp, so id
lookups prune files by id range instead.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.view import (
    on_time_events,
    to_micros_array,
    typed_columns,
)
from tondo.features.definitions.sources import Source
from tondo.features.offline.lake import OFFSET_COLUMN, Lake
from tondo.features.offline.tables.event_files import EventFile, group_files, read_files
from tondo.features.offline.tables.row_digests import (
    NumberSet,
    Words,
    row_digests,
)

Ints = npt.NDArray[np.int64]
Mask = npt.NDArray[np.bool_]
RowFilter = Callable[[pa.Table], pa.Table]
LoadReader = Callable[[Sequence[str]], Iterable[pa.Table]]
"""Reads the given columns of a load in batches. May be called several times."""
_BATCH_ROWS = 500_000
"""The number of rows to read at once; a single file may have more."""
_MAX_SEARCH_ROWS = 50_000
"""Up to this many ids are looked up directly, instead of hashing all stored ids."""


class DuplicateChecker:
    """Checks incoming rows against a source's table. Create it with ``open_duplicate_checker``.

    ``count`` is the number of already stored rows seen by ``split``. ``redelivered`` counts those
    stored with a different ``available_at``. Rows without a complete id are always new here:
    ``repeats`` compares those.
    """

    def __init__(self, table: TableSnapshot) -> None:
        source = table.source
        self.count = self.redelivered = 0
        self._table, self._source = table, source
        self._seen_times = _SeenRows(table, [source.event_time], hash_words=1)
        columns = [name for name in source.columns if name not in source.lateness_columns]
        self._rows = _SeenRows(table, columns)
        has_availability_column = source.available_at != source.event_time
        content_columns = [
            name
            for name in columns
            if not (has_availability_column and name == source.available_at)
        ]
        self._seen_contents = _SeenRows(table, content_columns)
        self._loaded_ids = _SeenIds(
            table,
            lambda rows: rows.filter(rows[OFFSET_COLUMN].is_null()) if table.is_streamed else rows,
        )
        self._streamed_ids = _SeenIds(
            table, lambda rows: rows.filter(rows[OFFSET_COLUMN].is_valid())
        )

    def split(self, rows: pa.Table) -> tuple[pa.Table, pa.Table]:
        """Returns (rows to add, rows that conflict with a stored event).

        The stored row wins a conflict. With a duplicate window, a copy with another
        ``available_at`` is always added, since it extends the window.
        """
        if self._source.event_id is None:
            return rows, rows.slice(0, 0)
        is_equal = self._match_rows(self._rows, rows) & non_null_mask(rows, self._source.id_columns)
        is_loaded = self._loaded_ids.contains(rows)
        has_stored_id = (
            is_loaded | self._streamed_ids.contains(rows) if self._table.is_streamed else is_loaded
        )
        candidates = np.flatnonzero(has_stored_id & ~is_equal)
        is_conflict = np.zeros(rows.num_rows, dtype=bool)
        is_conflict[candidates] = ~self._match_rows(
            self._seen_contents, rows.take(pa.array(candidates))
        )
        # A file may show that a streamed event was known earlier, so that copy is added.
        is_redelivered = is_loaded & ~is_equal & ~is_conflict
        is_duplicate = is_redelivered | is_equal
        self.redelivered += int(is_redelivered.sum())
        self.count += int(is_duplicate.sum())
        is_dropped = is_duplicate | is_conflict
        if not is_dropped.any():
            return rows, rows.slice(0, 0)
        return rows.filter(pa.array(~is_dropped)), rows.filter(pa.array(is_conflict))

    def id_matcher_outside_range(self, start: int, end: int) -> Callable[[pa.Table], Mask]:
        """Returns a predicate that tests whether a row's id is stored outside ``[start, end)``."""
        return self.value_matcher_outside_range(self._source.id_columns, start, end)

    def value_matcher_outside_range(
        self, columns: Sequence[str], start: int, end: int
    ) -> Callable[[pa.Table], Mask]:
        """Returns a predicate for rows that match a stored row outside ``[start, end)``.

        Rows are compared on ``columns``.
        """

        def filter_outside_range(rows: pa.Table) -> pa.Table:
            times = to_micros_array(rows.column(self._source.event_time))
            return rows.filter(pa.array((times < start) | (times >= end)))

        return _SeenIds(replace(self._table, id_columns=columns), filter_outside_range).contains

    def _match_rows(self, seen_rows: _SeenRows, rows: pa.Table) -> Mask:
        positions = self._seen_times.positions(rows)
        is_equal = np.zeros(rows.num_rows, dtype=bool)
        is_equal[positions[seen_rows.positions(rows.take(pa.array(positions)))]] = True
        return is_equal


def non_null_mask(rows: pa.Table, columns: Sequence[str]) -> Mask:
    """Returns a mask of the rows that have no null in ``columns``."""
    masks = [rows.column(name).is_valid().to_numpy() for name in columns]
    return np.asarray(np.logical_and.reduce(masks), dtype=bool)


@contextmanager
def open_duplicate_checker(lake: Lake, source: Source) -> Iterator[DuplicateChecker]:
    """Creates a duplicate checker against the current snapshot of a source's table."""
    with open_snapshot(lake, source) as table:
        yield DuplicateChecker(table)


@dataclass(frozen=True)
class TableSnapshot:
    """A table snapshot with each data file's event time range.

    A lake without files is treated as one file.
    """

    lake: Lake
    source: Source
    id_columns: Sequence[str]
    snapshot: int
    files: Sequence[EventFile]
    lower: Ints
    upper: Ints

    @property
    def is_streamed(self) -> bool:
        """Whether rows may have come from a stream."""
        return self.source.stream is not None

    def files_for_times(self, rows: pa.Table) -> Ints:
        """Returns the indices of files whose time range contains any row's event time."""
        return self.files_at(to_micros_array(rows.column(self.source.event_time)))

    def files_at(self, times: Ints) -> Ints:
        """Returns the indices of files whose time range contains any of the times."""
        return _ranges_containing(self.lower, self.upper, times)

    def files_for_ids(self, rows: pa.Table) -> Ints:
        """Returns the indices of files that may contain any row's event id."""
        if self.source.event_time in self.id_columns:
            return self.files_for_times(rows)
        files = np.arange(len(self.lower))
        for name, (lower, upper) in self._id_ranges.items():
            values = rows.column(name).drop_null()
            if pa.types.is_string(values.type):
                bounds = pc.min_max(values.cast(pa.binary())).as_py()
                if bounds["min"] is None:
                    return files[:0]
                overlaps = [
                    low is None or high is None or (low <= bounds["max"] and bounds["min"] <= high)
                    for low, high in zip(lower, upper, strict=True)
                ]
                candidates = np.flatnonzero(overlaps)
            else:
                candidates = _ranges_containing(lower, upper, values.cast(pa.int64()).to_numpy())
            files = np.intersect1d(files, candidates)
        return files

    @cached_property
    def _id_ranges(self) -> dict[str, tuple[Any, Any]]:
        """The lower and upper bounds of each id column, by file."""
        lake: Any = self.lake
        ranges: dict[str, tuple[Any, Any]] = {}
        for name in self.id_columns if self.files else ():
            dtype = self.source.columns[name]
            if dtype != "bool":
                read_bounds = lake.bounds if dtype == "str" else lake.ranges
                _, lower, upper = zip(
                    *read_bounds(self.source.table, name, snapshot=self.snapshot), strict=True
                )
                ranges[name] = (
                    (lower, upper) if dtype == "str" else (np.array(lower), np.array(upper))
                )
        return ranges

    def read(self, files: Sequence[int], columns: Sequence[str]) -> Iterator[pa.Table]:
        """Reads the given files in batches of bounded size."""
        if not files:
            return
        if not self.files:
            yield self.lake.scan(self.source.table, columns=columns, snapshot=self.snapshot)
            return
        for group in group_files([self.files[index] for index in files], _BATCH_ROWS):
            yield read_files(group, self.source, columns)


def _ranges_containing(lower: Ints, upper: Ints, values: Ints) -> Ints:
    """Returns the indices of the ranges that contain any of the values."""
    if not len(values):
        return np.zeros(0, dtype=np.int64)
    candidates = np.flatnonzero((lower <= values.max()) & (upper >= values.min()))
    if not len(candidates):
        return candidates
    sorted_values = np.sort(values)
    start_indices = np.searchsorted(sorted_values, lower[candidates])
    return candidates[
        start_indices < np.searchsorted(sorted_values, upper[candidates], side="right")
    ]


@contextmanager
def open_snapshot(lake: Lake, source: Source) -> Iterator[TableSnapshot]:
    """Opens the current snapshot of a source's table, and keeps it from expiring."""
    snapshot, files, ranges = lake.describe(source.table).snapshot or 0, [], []
    with lake.reading(source.table, snapshot):
        if snapshot and hasattr(lake, "ranges"):
            for file, *span in lake.ranges(source.table, source.event_time, snapshot=snapshot):
                files.append(EventFile(file.path, file.rows))
                ranges.append(span)
        elif snapshot:
            ranges.append([-(1 << 63), (1 << 63) - 1])
        lower, upper = np.array(ranges, np.int64).reshape(-1, 2).T
        yield TableSnapshot(lake, source, source.identity_columns, snapshot, files, lower, upper)


class _SeenRows:
    """A lazily populated set of hashes of stored rows, restricted to ``columns``.

    ``hash_words`` is how many of each digest's two 64-bit halves are compared. One is enough where
    a collision only costs time.
    """

    def __init__(self, table: TableSnapshot, columns: Sequence[str], hash_words: int = 2) -> None:
        self._table = table
        self._columns = columns
        self._loaded_files: set[int] = set()
        folder: Path | None = getattr(table.lake, "root", None)
        self._hash_sets = [NumberSet(folder) for _ in range(hash_words)]

    def positions(self, rows: pa.Table) -> Ints:
        """Returns the indices of the input rows that match a stored row."""
        files = self._candidate_files(rows)
        if not len(files):
            return files
        self._load_files([file for file in files.tolist() if file not in self._loaded_files])
        positions = np.arange(rows.num_rows)
        for hash_set, hashes in zip(self._hash_sets, self._digests(rows), strict=False):
            positions = positions[hash_set.contains(hashes[positions])]
        return positions

    def _candidate_files(self, rows: pa.Table) -> Ints:
        return self._table.files_for_times(rows)

    def _read_stored_rows(self, files: Sequence[int]) -> Iterator[pa.Table]:
        return self._table.read(files, self._columns)

    def _load_files(self, files: Sequence[int]) -> None:
        for rows in self._read_stored_rows(files) if files else ():
            for hash_set, hashes in zip(self._hash_sets, self._digests(rows), strict=False):
                hash_set.add(hashes)
        self._loaded_files.update(files)

    def _digests(self, rows: pa.Table) -> Words:
        return row_digests([*typed_columns(rows, self._table.source, self._columns).values()])


class _SeenIds(_SeenRows):
    """The event ids of stored, on-time rows that pass a filter."""

    def __init__(self, table: TableSnapshot, row_filter: RowFilter) -> None:
        super().__init__(table, table.id_columns)
        self._keep = row_filter
        self._is_first_call = True

    def contains(self, rows: pa.Table) -> Mask:
        """Returns a mask of the rows whose id is stored. Ids with a null never match."""
        # Most loads are one small piece. For more pieces, it is faster to hash stored ids once.
        is_small = self._is_first_call and rows.num_rows <= _MAX_SEARCH_ROWS
        self._is_first_call = False
        is_stored = np.zeros(rows.num_rows, dtype=bool)
        is_stored[self._search(rows) if is_small else self.positions(rows)] = True
        return is_stored & non_null_mask(rows, self._columns)

    def _search(self, rows: pa.Table) -> Ints:
        """Returns the positions of rows with a stored id, hashing only candidate matches."""
        source = self._table.source
        ids = typed_columns(rows, source, self._columns)
        # Arrow tells 0.0 from −0.0, so floats are left to the digests.
        search_columns = [name for name in ids if source.columns[name] != "float"]
        matches = set[tuple[int, int]]()
        files = self._candidate_files(rows).tolist()
        for stored_rows in self._read_stored_rows(files) if files else ():
            is_match = np.ones(stored_rows.num_rows, dtype=bool)
            for name, values in typed_columns(stored_rows, source, search_columns).items():
                is_match &= pc.is_in(values, ids[name]).to_numpy(zero_copy_only=False)
            if is_match.any():
                digests = self._digests(stored_rows.filter(pa.array(is_match)))
                matches.update(zip(*digests.tolist(), strict=True))
        new_digests = zip(*self._digests(rows).tolist(), strict=True) if matches else ()
        return np.flatnonzero([digest in matches for digest in new_digests])

    def _candidate_files(self, rows: pa.Table) -> Ints:
        return self._table.files_for_ids(rows)

    def _read_stored_rows(self, files: Sequence[int]) -> Iterator[pa.Table]:
        source = self._table.source
        columns = dict.fromkeys([*self._columns, *source.time_columns, OFFSET_COLUMN])
        return (
            self._keep(on_time_events(rows, source)) for rows in self._table.read(files, [*columns])
        )
