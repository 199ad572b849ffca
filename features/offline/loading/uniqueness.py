"""Finds rows that violate ``Expect(unique=…)`` before a load is written.

A stored row always wins. New rows are ranked by availability time, event time and then value, so
the result is independent of row order and sharding. Only new rows with duplicate keys are held in
memory.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import numpy as np
import pyarrow as pa

from tondo.features.algebra.view import on_time_events, typed_columns
from tondo.features.definitions.sources import Source
from tondo.features.offline.loading.known_rows import DuplicateChecker, Ints, non_null_mask
from tondo.features.offline.tables.row_digests import NumberSet, column_digests, row_digests
from tondo.features.values.distinct import sorted_distinct

POSITION_COLUMN = "__position"
"""The column that stores each row's index within its load."""


def uniqueness_rule_name(source: Source) -> str:
    """Returns the uniqueness rule's display name for reports and dead letters."""
    names = ", ".join(source.unique_columns)
    return f"({names}) is unique" if len(source.unique_columns) > 1 else f"{names} is unique"


def duplicate_positions(
    read: Callable[[], Iterable[pa.Table]],
    source: Source,
    stored_rows: DuplicateChecker,
    replaced_range: tuple[int, int],
    folder: Path | None,
) -> Ints:
    """Returns the sorted indices of rows that violate the uniqueness rule.

    ``read`` yields the rows that would otherwise be stored, with POSITION; it is called at most
    twice. Stored rows with event times in ``replaced_range`` are ignored. ``folder`` is for spill
    files.
    """
    key = source.unique_columns
    has_key = stored_rows.value_matcher_outside_range(key, *replaced_range)
    has_event = stored_rows.value_matcher_outside_range(
        [*dict.fromkeys((*key, *source.id_columns))], *replaced_range
    )
    seen_keys, repeated_keys, has_repeated_keys = NumberSet(folder), NumberSet(folder), False
    positions = [np.zeros(0, np.int64)]
    for rows in _iter_candidate_rows(read(), source):
        is_stored = has_key(rows)
        is_duplicate = is_stored & ~has_event(rows) if source.event_id else is_stored
        positions.append(rows[POSITION_COLUMN].to_numpy()[is_duplicate])
        hashes, counts = np.unique(
            column_digests(rows, source, key)[~is_stored], return_counts=True
        )
        repeated_hashes = hashes[(counts > 1) | seen_keys.contains(hashes)]
        has_repeated_keys |= bool(len(repeated_hashes))
        repeated_keys.add(repeated_hashes)
        seen_keys.add(hashes)
    if has_repeated_keys:
        columns = sorted(name for name, dtype in source.columns.items() if "<" not in dtype)
        candidates = pa.concat_tables(
            rows.select([*columns, POSITION_COLUMN]).filter(
                repeated_keys.contains(column_digests(rows, source, key))
            )
            for rows in _iter_candidate_rows(read(), source)
        )
        positions.append(_rejected_positions(candidates, source))
    return sorted_distinct(np.concatenate(positions))


def _iter_candidate_rows(batches: Iterable[pa.Table], source: Source) -> Iterator[pa.Table]:
    """Yields on-time rows with a non-null key. Features ignore late rows anyway."""
    for batch in batches:
        rows = on_time_events(batch, source)
        if rows.num_rows and (has_key := non_null_mask(rows, source.unique_columns)).any():
            yield rows.filter(has_key)


def _rejected_positions(candidates: pa.Table, source: Source) -> Ints:
    """Returns the positions of duplicates, excluding the first event for each key."""
    key = source.unique_columns
    sort_columns = dict.fromkeys(
        [*key, source.available_at, source.event_time, *candidates.column_names]
    )
    # Reversing puts null and NaN first; the option for that differs between versions of Arrow.
    rows = candidates.sort_by([(name, "descending") for name in sort_columns])[::-1]
    keys = row_digests([*typed_columns(rows, source, key).values()])
    is_first = np.concatenate([[True], (keys[:, 1:] != keys[:, :-1]).any(axis=0)])
    if source.event_id:  # rows with the winner's id are the same event
        first_indices = np.flatnonzero(is_first)[np.cumsum(is_first) - 1]
        ids = row_digests([*typed_columns(rows, source, source.id_columns).values()])
        is_first |= (ids == ids[:, first_indices]).all(axis=0) & non_null_mask(
            rows, source.id_columns
        )
    return np.asarray(rows[POSITION_COLUMN].to_numpy()[~is_first])
