"""Finds the rows of a load that are already stored, where no event id can tell.

Rows are compared as multisets, so each stored row accounts for one new row at most. A stored row
also matches a new one that only adds values in columns that the table gained later.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass

import numpy as np
import pyarrow as pa

from tondo.features.algebra.view import to_micros_array, typed_columns
from tondo.features.definitions.sources import Source
from tondo.features.offline.lake import OFFSET_COLUMN, Lake, TableInfo
from tondo.features.offline.loading.known_rows import (
    Ints,
    LoadReader,
    Mask,
    TableSnapshot,
    non_null_mask,
    open_snapshot,
)
from tondo.features.offline.loading.loaded_files import unfilled_columns
from tondo.features.offline.tables.row_digests import UInt64Array, row_digests
from tondo.features.values.distinct import sorted_distinct

_CHANCE_FACTOR = 3
"""If two sets of rows are independent, they share about as many equal rows as they have among
themselves. This many times that number is still put down to chance."""


@dataclass(frozen=True, slots=True)
class RowMatching:
    """Compares rows on ``fixed``, and on ``fillable`` up to the stored row's last value in them."""

    source: Source
    fixed: Sequence[str]
    fillable: Sequence[str]

    @classmethod
    def for_table(cls, table: TableInfo, source: Source, columns: Sequence[str]) -> RowMatching:
        """Compares ``columns``, of which stored rows may lack the ids and those added later."""
        names = table.schema.names
        added_names = names[names.index(OFFSET_COLUMN) + 1 :]
        optional = dict.fromkeys([*source.id_columns, *unfilled_columns(table), *added_names])
        fillable = [name for name in optional if name in columns and name != source.event_time]
        fixed = [name for name in columns if name not in fillable]
        return cls(source, fixed, fillable) if fixed else cls(source, fillable, ())

    def match(self, new: Iterable[pa.Table], stored: Iterable[pa.Table]) -> RowMatches:
        """Pairs new rows with stored ones. It reads ``new`` only after ``stored``."""
        stored_digests = defaultdict[int, list[UInt64Array]](list)
        for rows in filter(len, stored):
            depths = self._depths(rows)
            for depth in sorted_distinct(depths).tolist():
                stored_digests[depth].append(self._digests(rows.filter(depths == depth), depth))
        new_digests = {depth: [_NO_DIGESTS] for depth in (*stored_digests, len(self.fillable))}
        depth_parts = [np.zeros(0, np.int64)]
        for rows in filter(len, new):
            depth_parts.append(self._depths(rows))
            for depth, parts in new_digests.items():
                parts.append(self._digests(rows, depth))
        new_depths = np.concatenate(depth_parts)
        matched_depths = np.full(len(new_depths), -1)
        for depth in sorted(stored_digests, reverse=True):
            free = np.flatnonzero(matched_depths < 0)
            digests = np.concatenate(new_digests[depth])[free]
            matched_depths[free[match_copies(digests, np.concatenate(stored_digests[depth]))]] = (
                depth
            )
        fills = (matched_depths >= 0) & (new_depths > matched_depths)
        return RowMatches(
            is_stored=matched_depths >= 0,
            fills=fills,
            filled_columns=tuple(
                self.fillable[depth - 1] for depth in sorted_distinct(new_depths[fills])
            ),
            new=np.concatenate(new_digests[len(self.fillable)]),
            stored=np.concatenate(
                [_NO_DIGESTS, *(d for ds in stored_digests.values() for d in ds)]
            ),
        )

    def _depths(self, rows: pa.Table) -> Ints:
        """Counts each row's fillable columns up to its last value."""
        depths = np.zeros(rows.num_rows, np.int64)
        for depth, name in enumerate(self.fillable, 1):
            depths[rows[name].is_valid().to_numpy()] = depth
        return depths

    def _digests(self, rows: pa.Table, depth: int) -> UInt64Array:
        return _hash_rows(rows, self.source, [*self.fixed, *self.fillable[:depth]])


@dataclass(frozen=True, slots=True)
class RowMatches:
    """For each new row, whether it is stored, and whether it adds values to the stored row.

    ``new`` and ``stored`` are the hashes of the rows that were compared.
    """

    is_stored: Mask
    fills: Mask
    filled_columns: tuple[str, ...]
    new: UInt64Array
    stored: UInt64Array


@dataclass(frozen=True, slots=True)
class Repeats:
    """How many rows repeat others, and whether they may well be separate events that are equal.

    ``candidates`` counts the rows that have the event time of a stored row.
    """

    count: int = 0
    may_be_chance: bool = False
    candidates: int = 0


def match_stored_rows(
    lake: Lake, source: Source, read: LoadReader, columns: Sequence[str]
) -> tuple[RowMatches, Repeats]:
    """Compares rows with the stored rows that have one of their event times, on ``columns``.

    The repeats are those that no id would deduplicate. They may be chance only if they are few,
    lie at the edge of the load's time range, and equal rows also occur within either side.
    """
    matching = RowMatching.for_table(lake.describe(source.table), source, columns)
    names = [*dict.fromkeys([*columns, source.event_time, *source.id_columns])]
    lacks_id, is_at_edge = [np.zeros(0, np.bool_)], [np.zeros(0, np.bool_)]
    with open_snapshot(lake, source) as table:
        new, stored, edges = read(names), table.read(range(len(table.lower)), names), None
        if not source.has_facts:
            times = _distinct_times(read([source.event_time]), source)
            shared_times, edges = _stored_times(table, times), [*times[:1], *times[-1:]]
            new = _rows_at(new if len(shared_times) else (), source, shared_times)
            stored = table.read(table.files_at(shared_times).tolist(), names)
            stored = _rows_at(stored, source, shared_times)

        def note(rows: pa.Table) -> pa.Table:
            lacks_id.append(_lacks_id(rows, source))
            is_at_edge.append(np.isin(_event_times(rows, source), edges or 0) | source.has_facts)
            return rows

        matches = matching.match(map(note, new), stored)
    is_repeat = matches.fills | (matches.is_stored & np.concatenate(lacks_id))
    count = int(is_repeat.sum())
    may_be_chance = (
        0 < 2 * count < min(len(matches.new), len(matches.stored))
        and bool(np.concatenate(is_at_edge)[is_repeat].all())
        and count <= _CHANCE_FACTOR * _count_own_copies(matches.new, matches.stored)
    )
    return matches, Repeats(count, may_be_chance, len(matches.new))


def without_ids(read: LoadReader, source: Source) -> LoadReader:
    """Returns a reader of the rows that have an event time, but no complete id."""

    def read_rows(columns: Sequence[str]) -> Iterator[pa.Table]:
        for rows in read([*dict.fromkeys([*columns, source.event_time, *source.id_columns])]):
            has_time = source.has_facts | non_null_mask(rows, [source.event_time])
            yield rows.filter(has_time & _lacks_id(rows, source))

    return read_rows


def find_overlapping_files(
    files: Sequence[Callable[[], Iterable[pa.Table]]], source: Source
) -> tuple[int, int, int] | None:
    """Returns (index, index, shared rows) for two files that share more rows than by chance.

    Each file is compared with the earlier one that it shares the most rows with, in the time range
    that both cover. The parts of one export may interleave, so a few shared rows prove nothing.
    """
    digests, times = [], []
    for read in files:
        parts = [(_NO_DIGESTS, np.zeros(0, np.int64))] + [
            (_hash_rows(rows, source, [*source.given_columns]), _event_times(rows, source))
            for rows in filter(len, read())
        ]
        digests.append(np.concatenate([each for each, _ in parts]))
        times.append(np.concatenate([each for _, each in parts]))
    for pair in _closest_pairs(digests):
        start, end = max(times[n].min() for n in pair), min(times[n].max() for n in pair)
        first, second = (digests[n][(start <= times[n]) & (times[n] <= end)] for n in pair)
        count, size = int(match_copies(second, first).sum()), min(len(first), len(second))
        is_few = 2 * count < size
        if count == size or count > _CHANCE_FACTOR * (_count_own_copies(first, second) + is_few):
            return *pair, count
    return None


def _closest_pairs(digests: Sequence[UInt64Array]) -> Iterable[tuple[int, int]]:
    distinct = [sorted_distinct(each) for each in digests]
    values = np.concatenate(distinct)
    order = np.argsort(values, kind="stable")
    files = np.repeat(np.arange(len(distinct)), [*map(len, distinct)])[order]
    shared = np.flatnonzero(np.diff(values[order]) == 0)
    pairs = Counter(zip(files[shared].tolist(), files[shared + 1].tolist(), strict=True))
    return sorted({pair[1]: pair for pair, _ in reversed(pairs.most_common())}.values())


_NO_DIGESTS = np.zeros(0, np.uint64)


def _hash_rows(rows: pa.Table, source: Source, names: Sequence[str]) -> UInt64Array:
    typed = typed_columns(rows, source, [name for name in names if name in source.columns])
    others = [rows[name].combine_chunks() for name in names if name not in typed]
    return np.asarray(row_digests([*typed.values(), *others])[0])


def match_copies(digests: UInt64Array, others: UInt64Array) -> Mask:
    """Marks as many copies of each digest as ``others`` has."""
    order, others = np.argsort(digests, kind="stable"), np.sort(others)
    ordered, is_matched = digests[order], np.zeros(len(digests), np.bool_)
    ranks = np.arange(len(ordered)) - np.searchsorted(ordered, ordered)
    is_matched[order] = ranks < (
        np.searchsorted(others, ordered, "right") - np.searchsorted(others, ordered)
    )
    return is_matched


def _count_own_copies(*sides: UInt64Array) -> int:
    return sum(len(digests) - len(sorted_distinct(digests)) for digests in sides)


def _lacks_id(rows: pa.Table, source: Source) -> Mask:
    if not source.id_columns:
        return np.ones(rows.num_rows, np.bool_)
    return ~non_null_mask(rows, source.id_columns)


def _event_times(rows: pa.Table, source: Source) -> Ints:
    """Returns the event times, or zeros for facts, whose times are those of their loads."""
    if source.has_facts:
        return np.zeros(rows.num_rows, np.int64)
    return to_micros_array(rows[source.event_time])


def _distinct_times(batches: Iterable[pa.Table], source: Source) -> Ints:
    parts = (_event_times(rows, source) for rows in batches)
    times = np.sort(np.concatenate([np.zeros(0, np.int64), *parts]))
    return np.asarray(times[np.diff(times, prepend=times[:1] - 1) != 0])


def _stored_times(table: TableSnapshot, times: Ints) -> Ints:
    """Returns those of the sorted times that stored rows have. Only their column is read."""
    batches = table.read(table.files_at(times).tolist(), [table.source.event_time])
    return _distinct_times(_rows_at(batches, table.source, times), table.source)


def _rows_at(batches: Iterable[pa.Table], source: Source, times: Ints) -> Iterator[pa.Table]:
    """Yields the rows whose event time is among the sorted ``times``."""
    for rows in batches if len(times) else ():
        timed_rows = rows.filter(rows[source.event_time].is_valid())
        values = _event_times(timed_rows, source)
        yield timed_rows.filter(times[np.searchsorted(times[:-1], values)] == values)
