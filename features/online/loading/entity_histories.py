"""Reads whole histories of entities, for ``previous()`` and for updated or deleted rows."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.entity_keys import event_keys
from tondo.features.algebra.view import composite_ids, event_ids, valid_events
from tondo.features.definitions.views import FeatureView
from tondo.features.offline.joining.staged_join import StageRunner
from tondo.features.offline.lake import Condition, Lake
from tondo.features.online.loading.cell_tasks import compute_cells_with_spill
from tondo.features.online.loading.full_load import chunks_before_cut
from tondo.features.online.loading.tail_cells import rechunk_tables

MAX_HISTORY_ROWS = 2_000_000
"""The maximum number of events that ``changed_histories`` holds in memory."""
_MAX_LISTED_KEYS = 200
"""Up to this many keys are passed to the scan, which can then skip other buckets' files."""


def all_histories(
    view: FeatureView, lake: Lake, snapshot: int, cut: int, folder: str, runner: StageRunner
) -> Iterator[pa.Table]:
    """Yields the valid events before ``cut`` (UTC µs). Each entity's are in one table."""
    blocks = rechunk_tables(chunks_before_cut(view, lake, snapshot, cut))
    first_block, second_block = next(blocks), next(blocks, None)
    if second_block is None:
        yield valid_events(first_block, view.source)
        return
    blocks = itertools.chain([first_block, second_block], blocks)
    yield from compute_cells_with_spill(view, blocks, cut, folder, runner).read_events()


def changed_histories(
    view: FeatureView, lake: Lake, snapshot: int, cut: int, new_events: Iterable[pa.Table]
) -> pa.Table | None:
    """Returns all valid events before ``cut`` (UTC µs) of the entities that have new events.

    Returns None if there are more than ``MAX_HISTORY_ROWS``.
    """
    source, changes = view.source, concat_if_few(new_events)
    if changes is None or not changes.num_rows:
        return changes
    keys = composite_ids(event_keys(view, changes)).unique().drop_null()

    def of_changed_entities(rows: pa.Table) -> pa.Table:
        return rows.filter(pc.is_in(composite_ids(event_keys(view, rows)), value_set=keys))

    key_conditions = [] if view.key else _covering_conditions(changes, view.entity.keys)
    chunks = chunks_before_cut(view, lake, snapshot, cut, key_conditions)
    events = concat_if_few(map(of_changed_entities, chunks))
    if events is not None and source.id_columns:
        # Only one event per id counts, and it may belong to another entity.
        ids = event_ids(events, source)
        id_conditions = _covering_conditions(events, source.id_columns)
        copies = (
            rows.filter(pc.is_in(event_ids(rows, source), value_set=ids, skip_nulls=True))
            for rows in rechunk_tables(chunks_before_cut(view, lake, snapshot, cut, id_conditions))
        )
        events = concat_if_few(itertools.chain([events.filter(ids.is_null())], copies))
    return None if events is None else of_changed_entities(valid_events(events, source))


def concat_if_few(tables: Iterable[pa.Table]) -> pa.Table | None:
    """Concatenates tables, or returns None if they have more than ``MAX_HISTORY_ROWS``."""
    parts, row_count = [], 0
    for table in tables:
        parts.append(table)
        row_count += table.num_rows
        if row_count > MAX_HISTORY_ROWS:
            return None
    return pa.concat_tables(parts)


def _covering_conditions(rows: pa.Table, names: Iterable[str]) -> list[Condition]:
    """Returns scan conditions that all non-null values in these columns satisfy."""
    conditions = []
    for name in names:
        values = rows.column(name).unique().drop_null()
        if pa.types.is_timestamp(values.type):
            values = values.cast(pa.int64())
        if len(values) <= _MAX_LISTED_KEYS:
            conditions.append(Condition(name, "in", values.to_pylist()))
        else:
            low, high = pc.min_max(values).as_py().values()
            conditions += [Condition(name, ">=", low), Condition(name, "<=", high)]
    return conditions
