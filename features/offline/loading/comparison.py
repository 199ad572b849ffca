"""Compares files with a source's table, regardless of row order and file format."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass

import numpy as np
import pyarrow as pa

from tondo.features.algebra.view import to_micros_array
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.findings import Finding
from tondo.features.offline.lake import OFFSET_COLUMN, Condition, Lake
from tondo.features.offline.loading.known_rows import LoadReader, non_null_mask
from tondo.features.offline.loading.repeats import match_copies
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.offline.tables.row_digests import UInt64Array, column_digests
from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.number_text import format_row_count


@dataclass(frozen=True, slots=True)
class TableDifferences:
    """The differences between input files and a table. Duplicate rows are counted separately.

    Attributes:
        added: Rows that are only in the files.
        missing: Loaded rows that are only in the table.
        repeated: Rows in the new files that are already stored.
        repeated_without_id: Those of them that have no complete event id.
        changed: Rows in the new files that have a stored event id but different values.
        streamed: Rows in the table that came from a stream.
        filled: Columns that have values only in the files. These are not compared.
    """

    added: int
    missing: int
    repeated: int
    repeated_without_id: int
    changed: int
    streamed: int
    filled: tuple[str, ...]


def compare_with_table(
    lake: Lake, source: Source, old_batches: Iterable[pa.Table], new_batches: Iterable[pa.Table]
) -> TableDifferences:
    """Compares a source's table with the previously loaded files plus the new files."""
    table, names = LakeEvents(lake, source.table), [*source.given_columns]
    snapshot, empty_columns, streamed_count = table.latest(), set(names), 0
    for rows in table.pieces(snapshot, [*names, OFFSET_COLUMN]):
        empty_columns -= {name for name in names if rows[name].null_count < rows.num_rows}
        streamed_count += rows.num_rows - rows[OFFSET_COLUMN].null_count
    columns = [name for name in names if name not in empty_columns] or names
    batches = table.pieces(snapshot, [*names, OFFSET_COLUMN])
    stored_digests = _RowDigests.from_batches(
        (rows.filter(rows[OFFSET_COLUMN].is_null()) for rows in batches), source, columns
    )
    old_digests, new_digests = (
        _RowDigests.from_batches(old_batches, source, columns),
        _RowDigests.from_batches(new_batches, source, columns),
    )
    file_hashes = np.concatenate([old_digests.contents, new_digests.contents])
    is_duplicate = np.isin(new_digests.contents, stored_digests.contents)
    is_known_id = np.isin(new_digests.ids, stored_digests.ids) & (new_digests.ids != 0)
    return TableDifferences(
        added=int((~match_copies(file_hashes, stored_digests.contents)).sum()),
        missing=int((~match_copies(stored_digests.contents, file_hashes)).sum()),
        repeated=int(is_duplicate.sum()),
        repeated_without_id=int((is_duplicate & (new_digests.ids == 0)).sum()),
        changed=int((is_known_id & ~is_duplicate).sum()),
        streamed=streamed_count,
        filled=tuple(name for name in names if name in empty_columns & new_digests.with_values),
    )


def reload_remarks(
    read_new: LoadReader,
    stored_reader: Callable[[Sequence[Condition]], LoadReader],
    source: Source,
    views: Sequence[FeatureView],
    count: int,
) -> Iterator[Finding]:
    """Warns if a load of ``count`` rows without ids may be an edited copy of an earlier load."""
    scope = ", including historical joins" if source.has_facts else ""
    hint = (
        f"To replace all of {source.table} with these files{scope}, run: "
        f"tondo features ingest {source.name} FILE --replace all"
    )
    if not source.has_facts:
        time_column, keys = source.event_time, (key for view in views for key in view.key_inputs)
        columns = [*dict.fromkeys([time_column, *(key for key in keys if key in source.columns)])]
        times = [
            to_micros_array(rows[time_column]) for rows in read_new([time_column]) if rows.num_rows
        ]
        min_time, max_time = min(int(t.min()) for t in times), max(int(t.max()) for t in times)
        read_stored = stored_reader(
            [Condition(time_column, ">=", min_time), Condition(time_column, "<=", max_time)]
        )
        match_count = _count_matches(read_new(columns), read_stored(columns), source, columns)
        if 2 * match_count > count:  # a few events may well share their time
            yield Finding(
                "duplicate-rows",
                f"this load contains {format_row_count(match_count)} with the same "
                f"{', '.join(columns)} as stored rows, so these events may be counted twice",
                hint,
                subject=source.name,
            )
        return
    columns = [*source.given_columns]
    if views and (
        match_count := _count_matches(
            read_new(columns), stored_reader(())(columns), source, columns
        )
    ):
        yield Finding(
            "duplicate-rows",
            f"{match_count:,} of these rows were already in {source.table}. Features use the "
            "latest copy, but a model trained directly on this table sees both copies",
            hint,
            subject=source.name,
        )
    elif not views:
        yield Finding(
            "appended-facts",
            "the new rows were appended and did not replace the existing rows",
            hint,
            subject=source.name,
        )


def count_duplicate_rows(read: LoadReader, source: Source, columns: Sequence[str] = ()) -> int:
    """Counts the rows that duplicate an earlier row in ``columns``, by default in all."""
    columns = [*(columns or source.given_columns)]
    digests = _concat([column_digests(batch, source, columns) for batch in read(columns)])
    return len(digests) - len(sorted_distinct(digests))


def _count_matches(
    rows: Iterable[pa.Table], other_rows: Iterable[pa.Table], source: Source, columns: Sequence[str]
) -> int:
    """Counts the rows whose values in ``columns`` also occur in ``other_rows``."""
    digests = _concat([column_digests(batch, source, columns) for batch in rows])
    is_match = np.zeros(len(digests), dtype=bool)
    for batch in other_rows:
        is_match |= np.isin(digests, column_digests(batch, source, columns))
    return int(is_match.sum())


@dataclass(frozen=True, slots=True)
class _RowDigests:
    """Row hashes, event id hashes (0 if missing) and the names of non-empty columns."""

    contents: UInt64Array
    ids: UInt64Array
    with_values: frozenset[str]

    @classmethod
    def from_batches(
        cls, pieces: Iterable[pa.Table], source: Source, columns: Sequence[str]
    ) -> _RowDigests:
        row_hashes, id_hashes, nonempty_columns = [], [], set[str]()
        for rows in pieces:
            row_hashes.append(column_digests(rows, source, columns))
            id_hashes.append(np.zeros_like(row_hashes[-1]))
            if source.id_columns and rows.num_rows:
                has_id = non_null_mask(rows, source.id_columns)
                id_hashes[-1][has_id] = column_digests(rows, source, source.id_columns)[has_id]
            nonempty_columns |= {n for n in rows.column_names if rows[n].null_count < rows.num_rows}
        return cls(_concat(row_hashes), _concat(id_hashes), frozenset(nonempty_columns))


def _concat(parts: Sequence[UInt64Array]) -> UInt64Array:
    return np.concatenate([np.zeros(0, np.uint64), *parts])
