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
    """The differences between files and a table's loaded rows. Duplicates count separately.

    ``added`` rows are only in the files, and ``missing`` ones only in the table. ``repeated`` rows
    of the new files are already stored, and ``changed`` ones have a stored event id but other
    values. The table also has ``streamed`` rows. ``filled`` columns have values only in the files,
    and are not compared.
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
    """Compares a source's table with the rows of already ``loaded`` files and ``new`` files."""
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
    old, fresh = _RowDigests.of(loaded, source, columns), _RowDigests.of(new, source, columns)
    both = np.concatenate([old.contents, fresh.contents])
    is_repeated = np.isin(fresh.contents, stored.contents)
    is_known_id = np.isin(fresh.ids, stored.ids) & (fresh.ids != 0)
    return Comparison(
        added=_count_unmatched(both, stored.contents),
        missing=_count_unmatched(stored.contents, both),
        repeated=int(is_repeated.sum()),
        changed=int((is_known_id & ~is_repeated).sum()),
        streamed=streamed,
        filled=tuple(name for name in names if name in empty & fresh.with_values),
    )


def reload_remarks(
    new: LoadReader,
    earlier: Callable[[Sequence[Condition]], LoadReader],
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
        times = [micros(rows[time]) for rows in new([time]) if rows.num_rows]
        first, last = min(int(t.min()) for t in times), max(int(t.max()) for t in times)
        stored = earlier([Condition(time, ">=", first), Condition(time, "<=", last)])
        matches = _count_matches(new(columns), stored(columns), source, columns)
        if 2 * matches > count:  # a few events may well share their time
            yield (
                f"stored rows have the same {', '.join(columns)} as {rows_text(matches)} of this "
                f"load, and both count. {hint}"
            )
        return
    columns = [*source.given_columns]
    matches = _count_matches(new(columns), earlier(())(columns), source, columns)
    if matches and views:
        yield (
            f"{matches:,} of these rows were in {source.table} already. Features use the latest, "
            f"but for a model trained on this table they count twice. {hint}"
        )
    elif matches:
        yield (
            f"{matches:,} of these rows were in {source.table} already and now count twice. " + hint
        )
    elif not views:
        yield f"these rows were added to the earlier ones, which still count. {hint}"


def count_copies(read: LoadReader, source: Source) -> int:
    """Counts the rows that duplicate an earlier row in all of the source's columns."""
    columns = [*source.given_columns]
    digests = _concat([_digests(piece, source, columns) for piece in read(columns)])
    return len(digests) - len(np.unique(digests))


def overlap_remarks(new: LoadReader, source: Source) -> Iterator[str]:
    """Warns about duplicate rows in a multi-file load without ids, as in overlapping exports."""
    if copies := count_copies(new, source):
        yield (
            f"these files have {rows_text(copies)} equal to another in all columns of "
            f"{source.name}, and all copies are counted. If the files overlap, declare the id "
            f"columns with event_id= in the source, apply it, and run: "
            f"tondo features ingest {source.name} FILE --replace all"
        )


def _count_matches(
    rows: Iterable[pa.Table], others: Iterable[pa.Table], source: Source, columns: Sequence[str]
) -> int:
    """Counts the rows that match a row of ``others`` in ``columns``."""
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
