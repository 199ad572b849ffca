"""Aggregates a view's event history into one tail cell per entity."""

from __future__ import annotations

import heapq
import itertools
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.algebra.fact_rows import deduplicate_facts
from tondo.features.algebra.state import EntityState
from tondo.features.algebra.view import ViewAlgebra, valid_events
from tondo.features.batch.tile_updates import tile_updates
from tondo.features.definitions.views import FeatureView
from tondo.features.offline.buckets import assign_buckets
from tondo.features.offline.exchange import (
    ExchangePath,
    open_exchange,
    read_partition,
    write_partitioned,
    write_parts,
)
from tondo.features.offline.join_work import assign_id_buckets
from tondo.features.offline.staged_join import StageRunner
from tondo.features.online.store import Cell
from tondo.features.system.progress import ProgressCallback

_MAX_BLOCK_EVENTS, _MAX_BLOCK_PARTIALS = 10_000, 2_000_000
"""The maximum numbers of events and partials in one block."""
IN_MEMORY_ROWS = 500_000
"""The number of events processed in memory; larger inputs are spilled in blocks of this size."""
_TASK_ROWS = 250_000
"""The minimum number of events per task, except for the last task."""
_BUCKET_COUNT = 256
_MERGE_BATCH_SIZE = 1_000
"""The number of cells read at a time from each task's output during the merge."""


def tail_cells(
    view: FeatureView, events: pa.Table, cut: int, progress: ProgressCallback | None = None
) -> Iterator[Cell]:
    """Aggregates events in memory and yields one cell per entity, sorted by key."""
    # Sort by entity, so that each entity's state, which is much larger than its cell, can be
    # freed as soon as its events are aggregated.
    events = deduplicate_facts(events, view).sort_by(
        [(key, "ascending") for key in view.entity.keys]
    )
    algebra = ViewAlgebra(view)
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
        processed_rows = min(start + size, events.num_rows)
        if progress is not None:
            progress(f"materialize {view.name}", processed_rows, events.num_rows)
    cells += [_finalize_cell(key, state, cut) for key, state in states.items()]
    yield from sorted(cells)


def _finalize_cell(key: bytes, state: EntityState, cut: int) -> Cell:
    state.settle(cut)
    return key, state.pack()


class BucketFiles(NamedTuple):
    """Spill files partitioned into buckets, and the total row count of each bucket."""

    files: tuple[str, ...]
    rows: Sequence[int]


@dataclass(frozen=True, slots=True)
class TailTask:
    """A task that aggregates a range of buckets as of ``cut`` (UTC µs) into the file ``result``."""

    view: FeatureView
    events: tuple[str, ...]
    buckets: range
    cut: int
    result: str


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

    The events are partitioned by entity into files. Each task computes the cells for some entities,
    and the sorted results are merged. ``blocks`` may include late, malformed and duplicate events.
    ``folder`` must be accessible to all tasks.
    """
    source, keys = view.source, view.entity.keys
    if source.id_columns:  # deduplication needs all events with the same id together
        id_buckets = _spill_to_buckets(
            blocks, folder, "ids", lambda rows: assign_id_buckets(rows, source, _BUCKET_COUNT)
        )
        blocks = rechunk_tables(
            read_partition(id_buckets.files, bucket) for bucket in range(_BUCKET_COUNT)
        )
    valid_blocks = (_drop_null_keys(valid_events(rows, source), keys) for rows in blocks)
    events = _spill_to_buckets(
        valid_blocks,
        folder,
        "events",
        lambda rows: assign_buckets(rows.select(keys), _BUCKET_COUNT),
    )
    tasks = [
        TailTask(view, events.files, buckets, cut, f"{folder}/cells-{buckets.start}.arrow")
        for buckets in _task_ranges(events.rows)
    ]
    runner("entities", write_cells, tasks)
    return heapq.merge(*(_read_cells(task.result) for task in tasks))


def write_cells(task: TailTask) -> None:
    """Computes a task's cells and writes them to its result file."""
    events = pa.concat_tables([read_partition(task.events, bucket) for bucket in task.buckets])
    cells = tail_cells(task.view, events, task.cut)
    write_parts(task.result, _cells_to_tables(cells))


def _drop_null_keys(events: pa.Table, keys: Sequence[str]) -> pa.Table:
    """Drops the events that have a null in any key column."""
    for key in keys:
        events = events.filter(events.column(key).is_valid())
    return events


def _spill_to_buckets(
    blocks: Iterable[pa.Table],
    folder: ExchangePath,
    name: str,
    assign_buckets: Callable[[pa.Table], npt.NDArray[np.int64]],
) -> BucketFiles:
    files, rows = [], np.zeros(_BUCKET_COUNT, np.int64)
    for block_index, block in enumerate(blocks):
        files.append(f"{folder}/{name}-{block_index}.arrow")
        rows += write_partitioned(files[-1], block, assign_buckets(block), _BUCKET_COUNT)
    return BucketFiles(tuple(files), rows.tolist())


def _task_ranges(row_counts: Sequence[int]) -> Iterator[range]:
    """Splits the buckets into contiguous ranges, one per task."""
    start = total = 0
    for end, count in enumerate(row_counts, 1):
        total += count
        if total >= _TASK_ROWS or end == len(row_counts):
            yield range(start, end)
            start, total = end, 0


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
        keys, cells = (column.to_pylist() for column in reader.get_batch(batch_index).columns)
        yield from zip(keys, cells, strict=True)
