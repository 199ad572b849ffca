"""Compares files with a source's table, regardless of row order and file format."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass

import numpy as np
import pyarrow as pa

from tondo.features.algebra.view import micros, typed_columns
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.offline.events import LakeEvents
from tondo.features.offline.known_rows import Numbers, non_null_mask, row_digests
from tondo.features.offline.lake import OFFSET, Condition, Lake
from tondo.features.offline.load_review import LoadReader, rows_text


@dataclass(frozen=True, slots=True)
class Comparison:
    """The differences between input files and a table. Duplicate rows are counted separately.

    Attributes:
        added: Rows that are only in the files.
        missing: Loaded rows that are only in the table.
        repeated: Rows in the new files that are already stored.
        changed: Rows in the new files that have a stored event id but different values.
        streamed: Rows in the table that came from a stream.
        filled: Columns that have values only in the files. These are not compared.
    """

    added: int
    missing: int
    repeated: int
    changed: int
    streamed: int
    filled: tuple[str, ...]


def compare(
    lake: Lake, source: Source, loaded: Iterable[pa.Table], new: Iterable[pa.Table]
) -> Comparison:
    """Compares a source's table with the previously ``loaded`` files plus the ``new`` files."""
    table, names = LakeEvents(lake, source.table), [*source.given_columns]
    snapshot, empty, streamed = table.latest(), set(names), 0
    for rows in table.pieces(snapshot, [*names, OFFSET]):
        empty -= {name for name in names if rows[name].null_count < rows.num_rows}
        streamed += rows.num_rows - rows[OFFSET].null_count
    columns = [name for name in names if name not in empty] or names
    pieces = table.pieces(snapshot, [*names, OFFSET])
    stored = _RowDigests.of(
        (rows.filter(rows[OFFSET].is_null()) for rows in pieces), source, columns
    )
    old_digests, new_digests = (
        _RowDigests.of(loaded, source, columns),
        _RowDigests.of(new, source, columns),
    )
    file_hashes = np.concatenate([old_digests.contents, new_digests.contents])
    is_repeated = np.isin(new_digests.contents, stored.contents)
    is_known_id = np.isin(new_digests.ids, stored.ids) & (new_digests.ids != 0)
    return Comparison(
        added=_count_unmatched(file_hashes, stored.contents),
        missing=_count_unmatched(stored.contents, file_hashes),
        repeated=int(is_repeated.sum()),
        changed=int((is_known_id & ~is_repeated).sum()),
        streamed=streamed,
        filled=tuple(name for name in names if name in empty & new_digests.with_values),
    )


def reload_remarks(
    read_new: LoadReader,
    stored_reader: Callable[[Sequence[Condition]], LoadReader],
    source: Source,
    views: Sequence[FeatureView],
    count: int,
) -> Iterator[str]:
    """Warns if a load of ``count`` rows without ids may be an edited copy of an earlier load."""
    scope = ", including historical joins" if source.has_facts else ""
    hint = (
        f"To replace all of {source.table} with these files{scope}, run: "
        f"tondo features ingest {source.name} FILE --replace all"
    )
    if not source.has_facts:
        time, keys = source.event_time, (key for view in views for key in view.entity.keys)
        columns = [*dict.fromkeys([time, *(key for key in keys if key in source.columns)])]
        times = [micros(rows[time]) for rows in read_new([time]) if rows.num_rows]
        first, last = min(int(t.min()) for t in times), max(int(t.max()) for t in times)
        stored = stored_reader([Condition(time, ">=", first), Condition(time, "<=", last)])
        matches = _count_matches(read_new(columns), stored(columns), source, columns)
        if 2 * matches > count:  # a few events may well share their time
            yield (
                f"this load contains {rows_text(matches)} with the same {', '.join(columns)} as "
                f"stored rows, so these events may be counted twice. {hint}"
            )
        return
    columns = [*source.given_columns]
    matches = _count_matches(read_new(columns), stored_reader(())(columns), source, columns)
    if matches and views:
        yield (
            f"{matches:,} of these rows were already in {source.table}. Features use the latest "
            f"copy, but a model trained directly on this table sees both copies. {hint}"
        )
    elif matches:
        yield (
            f"{matches:,} of these rows were already in {source.table} and now count twice. " + hint
        )
    elif not views:
        yield f"the new rows were appended and did not replace the existing rows. {hint}"


def count_copies(read: LoadReader, source: Source) -> int:
    """Counts the rows that duplicate an earlier row in all of the source's columns."""
    columns = [*source.given_columns]
    digests = _concat([_digests(piece, source, columns) for piece in read(columns)])
    return len(digests) - len(np.unique(digests))


def overlap_remarks(new: LoadReader, source: Source) -> Iterator[str]:
    """Warns about duplicate rows in a multi-file load without ids, as in overlapping exports."""
    if copies := count_copies(new, source):
        yield (
            f"these files contain {rows_text(copies)} identical to another row in all columns of "
            f"{source.name}, and all copies are counted. If the files overlap, declare the id "
            f"columns with event_id= in the source, apply it, and run: "
            f"tondo features ingest {source.name} FILE --replace all"
        )


def _count_matches(
    rows: Iterable[pa.Table], others: Iterable[pa.Table], source: Source, columns: Sequence[str]
) -> int:
    """Counts the rows whose values in ``columns`` also occur in ``others``."""
    digests = _concat([_digests(piece, source, columns) for piece in rows])
    is_match = np.zeros(len(digests), dtype=bool)
    for piece in others:
        is_match |= np.isin(digests, _digests(piece, source, columns))
    return int(is_match.sum())


@dataclass(frozen=True, slots=True)
class _RowDigests:
    """Row hashes, event id hashes (0 if missing) and the names of non-empty columns."""

    contents: Numbers
    ids: Numbers
    with_values: frozenset[str]

    @classmethod
    def of(cls, pieces: Iterable[pa.Table], source: Source, columns: Sequence[str]) -> _RowDigests:
        contents, ids, with_values = [], [], set[str]()
        for rows in pieces:
            contents.append(_digests(rows, source, columns))
            ids.append(np.zeros_like(contents[-1]))
            if source.id_columns and rows.num_rows:
                has_id = non_null_mask(rows, source.id_columns)
                ids[-1][has_id] = _digests(rows, source, source.id_columns)[has_id]
            with_values |= {n for n in rows.column_names if rows[n].null_count < rows.num_rows}
        return cls(_concat(contents), _concat(ids), frozenset(with_values))


def _digests(rows: pa.Table, source: Source, columns: Sequence[str]) -> Numbers:
    if not rows.num_rows:
        return _concat([])
    return np.asarray(row_digests([*typed_columns(rows, source, columns).values()])[0])


def _concat(parts: Sequence[Numbers]) -> Numbers:
    return np.concatenate([np.zeros(0, np.uint64), *parts])


def _count_unmatched(numbers: Numbers, others: Numbers) -> int:
    """Returns the size of the multiset difference ``numbers - others``."""
    values, counts = np.unique(numbers, return_counts=True)
    ordered = np.sort(others)
    matches = np.searchsorted(ordered, values, "right") - np.searchsorted(ordered, values)
    return int(np.maximum(counts - matches, 0).sum())
