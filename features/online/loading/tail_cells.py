"""Aggregates a view's event history into one tail cell per entity."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import numpy as np
import pyarrow as pa

from tondo.features.algebra.entity_keys import event_keys
from tondo.features.algebra.fact_rows import deduplicate_facts
from tondo.features.algebra.state import EntityState
from tondo.features.algebra.view import ViewAlgebra, to_micros_array, typed_columns
from tondo.features.batch.cells.encoding import prefix_sums
from tondo.features.batch.cells.layout import SortedEvents, earliest_reachable_time, pack_cells
from tondo.features.batch.cells.suffixes import split_by_size
from tondo.features.batch.previous_events import with_previous
from tondo.features.batch.retractions import match_retractions
from tondo.features.batch.tile_updates import group_by_entity, tile_updates
from tondo.features.definitions.views import FeatureView
from tondo.features.online.store import Cell
from tondo.features.system.progress import ProgressCallback
from tondo.features.user_code.sharing import shared_calls

_MAX_BLOCK_EVENTS, _MAX_BLOCK_PARTIALS = 10_000, 2_000_000
"""The maximum numbers of events and partials that are added to states at a time."""
_PACK_EVENTS, _PACK_PARTIALS = 50_000, 8_000_000
"""The maximum numbers of events and partials in one vectorized packing batch."""
_HOT_ENTITY_EVENTS = 200_000
"""An entity with more events than this is aggregated in blocks, to bound the memory."""
IN_MEMORY_ROWS = 500_000
"""The number of events processed in memory; larger inputs are spilled in blocks of this size."""


def tail_cells(
    view: FeatureView, events: pa.Table, cut: int, progress: ProgressCallback | None = None
) -> Iterator[Cell]:
    """Aggregates events in memory and yields one cell per entity, sorted by key."""
    algebra, source = ViewAlgebra(view), view.source
    with shared_calls():
        events, _ = match_retractions(view, events, to_micros_array(events[source.available_at]))
        events = with_previous(view, deduplicate_facts(events, view), view.aggregations.values())
        columns = typed_columns(events, source, algebra.columns)
        key_columns = event_keys(view, pa.table(columns))
    times = to_micros_array(columns[source.event_time])
    is_waiting = (times >= cut) & (times > to_micros_array(columns[source.available_at]))
    rows, entities, keys = group_by_entity(key_columns, times, np.ones(len(times), dtype=bool))
    row_ends = np.cumsum(np.bincount(entities))
    is_reachable = times[rows] >= earliest_reachable_time(algebra.slots, cut)
    rows, entities = rows[is_reachable], entities[is_reachable]
    sizes = np.bincount(entities, minlength=len(keys))
    needs_state = sizes > _HOT_ENTITY_EVENTS
    needs_state[entities[is_waiting[rows]]] = True  # only a state can pack future events

    cells: dict[bytes, bytes] = {}
    bounds = prefix_sums(sizes)
    block_size = min(_PACK_EVENTS, _PACK_PARTIALS // (len(algebra.slots) + 1) + 1)
    for block in split_by_size(np.maximum(sizes, 1), block_size):
        span = slice(bounds[block.start], bounds[block.stop])
        by_column = ~needs_state[entities[span]]
        block_rows = rows[span][by_column]
        block_events = SortedEvents(
            columns={name: column.take(block_rows) for name, column in columns.items()},
            times=times[block_rows],
            entities=entities[span][by_column] - block.start,
            entity_count=block.stop - block.start,
        )
        cells.update(zip(keys[block], pack_cells(algebra, block_events, cut), strict=True))
        if not by_column.all():  # replaces the empty cells that these entities just got
            cells.update(_pack_states(algebra, pa.table(columns).take(rows[span][~by_column]), cut))
        if progress is not None:
            progress(f"materialize {view.name}", int(row_ends[block.stop - 1]), int(row_ends[-1]))
    yield from ((key, cells[key]) for key in sorted(cells))


def _pack_states(algebra: ViewAlgebra, events: pa.Table, cut: int) -> list[Cell]:
    """Computes cells through ``EntityState``, which is slower but handles every case.

    The events must be grouped by entity, so that each state, which is much larger than its cell,
    can be freed as soon as its events are aggregated.
    """
    states: dict[bytes, EntityState] = {}
    cells: list[Cell] = []
    size = min(_MAX_BLOCK_EVENTS, _MAX_BLOCK_PARTIALS // (len(algebra.slots) + 1) + 1)
    for start in range(0, events.num_rows, size):
        block = tile_updates(algebra, events.slice(start, size), settled=cut)
        cells += [
            _finalize_cell(key, states.pop(key), cut) for key in states.keys() - block.affected_keys
        ]
        for key in block.affected_keys - states.keys():
            states[key] = EntityState(algebra.slots)
        block.apply_to(states)
    return cells + [_finalize_cell(key, state, cut) for key, state in states.items()]


def _finalize_cell(key: bytes, state: EntityState, cut: int) -> Cell:
    state.settle(cut)
    return key, state.pack()


def rechunk_tables(tables: Iterable[pa.Table]) -> Iterator[pa.Table]:
    """Regroups tables into blocks of at least ``IN_MEMORY_ROWS`` rows; the last may be smaller."""
    buffer: list[pa.Table] = []
    for table in tables:
        buffer.append(table)
        if sum(part.num_rows for part in buffer) >= IN_MEMORY_ROWS:
            yield pa.concat_tables(buffer)
            buffer = []
    if buffer:
        yield pa.concat_tables(buffer)
