"""Aggregates a view's event history into one tail cell per entity."""

from __future__ import annotations

import heapq
import itertools
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial

import numpy as np
import pyarrow as pa

from tondo.features.algebra.fact_rows import deduplicate_facts
from tondo.features.algebra.state import EntityState
from tondo.features.algebra.view import ViewAlgebra, to_micros_array, typed_columns
from tondo.features.batch.cells.encoding import prefix_sums
from tondo.features.batch.cells.layout import SortedEvents, earliest_reachable_time, pack_cells
from tondo.features.batch.cells.suffixes import split_by_size
from tondo.features.batch.tile_updates import group_by_entity, tile_updates
from tondo.features.definitions.views import FeatureView
from tondo.features.offline.exchange import ExchangePath, open_exchange, open_partition, write_parts
from tondo.features.offline.staged_join import StageRunner
from tondo.features.online.event_shuffle import (
    BucketGroup,
    ReadableChunk,
    shuffle_by_entity,
    without_event_ids,
)
from tondo.features.online.store import Cell
from tondo.features.system.progress import ProgressCallback

_MAX_BLOCK_EVENTS, _MAX_BLOCK_PARTIALS = 10_000, 2_000_000
"""The maximum numbers of events and partials that are added to states at a time."""
_PACK_EVENTS, _PACK_PARTIALS = 50_000, 8_000_000
"""The maximum numbers of events and partials in one vectorized packing batch."""
_HOT_ENTITY_EVENTS = 200_000
"""An entity with more events than this is aggregated in blocks, to bound the memory."""
IN_MEMORY_ROWS = 500_000
"""The number of events processed in memory; larger inputs are spilled in blocks of this size."""
_MERGE_BATCH_SIZE = 1_000
"""The number of cells read at a time from each task's output during the merge."""


def tail_cells(
    view: FeatureView, events: pa.Table, cut: int, progress: ProgressCallback | None = None
) -> Iterator[Cell]:
    """Aggregates events in memory and yields one cell per entity, sorted by key."""
    algebra, source = ViewAlgebra(view), view.source
    columns = typed_columns(deduplicate_facts(events, view), source, algebra.columns)
    times = to_micros_array(columns[source.event_time])
    is_waiting = (times >= cut) & (times > to_micros_array(columns[source.available_at]))
    key_columns = [columns[key] for key in view.entity.keys]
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


def compute_cells_with_spill(
    view: FeatureView,
    blocks: Iterable[pa.Table],
    cut: int,
    folder: ExchangePath,
    runner: StageRunner,
) -> Iterator[Cell]:
    """Computes tail cells from events that do not fit in memory.

    ``blocks`` may include late, malformed and duplicate events. They are written to ``folder``,
    which must be accessible to all tasks.
    """
    chunks = []
    for index, block in enumerate(blocks):
        chunks.append(_SpilledChunk(f"{folder}/block-{index}.arrow", block.num_rows))
        write_parts(chunks[-1].path, [block])
    return compute_cells_in_tasks(view, chunks, cut, folder, runner)


@dataclass(frozen=True, slots=True)
class _SpilledChunk:
    """A ``ReadableChunk`` in an exchange file."""

    path: str
    rows: int
    cut: None = None

    def read(self, columns: Sequence[str] | None = None) -> pa.Table:
        events = open_partition(self.path, 0)
        return events.select(columns or events.column_names)


def compute_cells_in_tasks(
    view: FeatureView,
    chunks: Sequence[ReadableChunk],
    cut: int,
    folder: ExchangePath,
    runner: StageRunner,
) -> Iterator[Cell]:
    """Computes tail cells in tasks, each for some entities, and merges their sorted results."""
    groups = shuffle_by_entity(view, chunks, cut, folder, runner)
    paths = runner("entities", partial(_write_cells, without_event_ids(view), cut, folder), groups)
    return heapq.merge(*map(_read_cells, paths))


def _write_cells(view: FeatureView, cut: int, folder: ExchangePath, events: BucketGroup) -> str:
    path = f"{folder}/cells-{events.buckets.start}.arrow"
    write_parts(path, _cells_to_tables(tail_cells(view, events.read(), cut)))
    return path


def _cells_to_tables(cells: Iterator[Cell]) -> Iterator[pa.Table]:
    """Batches cells into Arrow tables, ending with an empty table so the output is never empty."""
    while batch := [*itertools.islice(cells, _MERGE_BATCH_SIZE)]:
        yield _cells_to_table(batch)
    yield _cells_to_table([])


def _cells_to_table(cells: Sequence[Cell]) -> pa.Table:
    columns = {"key": [key for key, _ in cells], "cell": [cell for _, cell in cells]}
    return pa.table({name: pa.array(column, pa.binary()) for name, column in columns.items()})


def _read_cells(path: str) -> Iterator[Cell]:
    reader = open_exchange(path)
    for batch_index in range(reader.num_record_batches):
        keys, cells = (np.asarray(column) for column in reader.get_batch(batch_index).columns)
        yield from zip(keys, cells, strict=True)
