"""The cells of a view's entities, computed from all of their events."""

from __future__ import annotations

import heapq
import itertools
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.algebra.fact_rows import whole_facts
from tondo.features.algebra.state import EntityState
from tondo.features.algebra.view import ViewAlgebra, counting
from tondo.features.batch.shares import shares
from tondo.features.definitions.views import FeatureView
from tondo.features.offline.buckets import bucket_of
from tondo.features.offline.exchange import (
    Place,
    open_exchange,
    read_place,
    write_parts,
    write_split,
)
from tondo.features.offline.join_work import buckets_of_ids
from tondo.features.offline.staged_join import Runner
from tondo.features.online.store import Cell
from tondo.features.system.progress import Advance

_BLOCK, _PARTIALS = 10_000, 2_000_000
"""The most events that are aggregated at once, and the most partials that these can have."""
IN_MEMORY_ROWS = 500_000
"""The events up to which stages are not worthwhile, and those of each file that is split."""
_TASK_ROWS = 250_000
"""The fewest events of a task, unless it is the last."""
_BUCKETS = 256
_CELLS = 1_000
"""The cells that are read together, from each of the results that are merged."""


def tail_cells(
    view: FeatureView, events: pa.Table, cut: int, progress: Advance | None = None
) -> Iterator[Cell]:
    """A cell for every entity with events, in the order of the keys."""
    # Events of one entity that follow each other are aggregated at once, and its state, which is
    # much larger than the cell, is needed only for so long.
    events = whole_facts(events, view).sort_by([(key, "ascending") for key in view.entity.keys])
    algebra = ViewAlgebra(view)
    states: dict[bytes, EntityState] = {}
    cells: list[Cell] = []
    size = min(_BLOCK, _PARTIALS // (len(algebra.slots) + 1) + 1)
    for start in range(0, events.num_rows, size):
        block = shares(algebra, events.slice(start, size), settled=cut)
        cells += [_cell(key, states.pop(key), cut) for key in states.keys() - block.touched]
        for key in block.touched - states.keys():
            states[key] = EntityState(algebra.slots)
        block.add_to(states)
        done = min(start + size, events.num_rows)
        if progress is not None:
            progress(f"materialize {view.name}", done, events.num_rows)
    cells += [_cell(key, state, cut) for key, state in states.items()]
    yield from sorted(cells)


def _cell(key: bytes, state: EntityState, cut: int) -> Cell:
    state.settle(cut)
    return key, state.pack()


class Split(NamedTuple):
    """Files with rows by bucket, and how many rows each bucket has in all of them."""

    files: tuple[str, ...]
    rows: Sequence[int]


@dataclass(frozen=True, slots=True)
class TailPart:
    """Some buckets of a view's events, whose cells as of ``cut`` (UTC µs) go into ``result``."""

    view: FeatureView
    events: tuple[str, ...]
    buckets: range
    cut: int
    result: str


def in_blocks(tables: Iterable[pa.Table]) -> Iterator[pa.Table]:
    """The same rows in tables of at least ``IN_MEMORY_ROWS``, except for the last."""
    held: list[pa.Table] = []
    for table in tables:
        held.append(table)
        if sum(one.num_rows for one in held) >= IN_MEMORY_ROWS:
            yield pa.concat_tables(held)
            held = []
    if held:
        yield pa.concat_tables(held)


def staged_cells(
    view: FeatureView, blocks: Iterable[pa.Table], cut: int, folder: Place, run: Runner
) -> Iterator[Cell]:
    """The same for more events than fit into memory.

    The events are split by entity into files. Each task computes the cells of some entities, and
    the results, which are sorted, are merged. ``blocks`` have the source's events, of which some
    may not count. All tasks must be able to use the ``folder``.
    """
    source, keys = view.source, view.entity.keys
    if source.id_columns:  # which of the events with one id counts depends on all of them
        by_id = _split(blocks, folder, "ids", lambda rows: buckets_of_ids(rows, source, _BUCKETS))
        blocks = in_blocks(read_place(by_id.files, bucket) for bucket in range(_BUCKETS))
    counted = (_of_entities(counting(rows, source), keys) for rows in blocks)
    events = _split(counted, folder, "events", lambda rows: bucket_of(rows.select(keys), _BUCKETS))
    parts = [
        TailPart(view, events.files, buckets, cut, f"{folder}/cells-{buckets.start}.arrow")
        for buckets in _shared_out(events.rows)
    ]
    run("entities", write_cells, parts)
    return heapq.merge(*(_cells(part.result) for part in parts))


def write_cells(work: TailPart) -> None:
    """Computes the cells of one part."""
    events = pa.concat_tables([read_place(work.events, bucket) for bucket in work.buckets])
    cells = tail_cells(work.view, events, work.cut)
    write_parts(work.result, _tables(cells))


def _of_entities(events: pa.Table, keys: Sequence[str]) -> pa.Table:
    """The events that have a whole key."""
    for key in keys:
        events = events.filter(events.column(key).is_valid())
    return events


def _split(
    blocks: Iterable[pa.Table],
    folder: Place,
    name: str,
    bucket: Callable[[pa.Table], npt.NDArray[np.int64]],
) -> Split:
    files, rows = [], np.zeros(_BUCKETS, np.int64)
    for number, block in enumerate(blocks):
        files.append(f"{folder}/{name}-{number}.arrow")
        rows += write_split(files[-1], block, bucket(block), _BUCKETS)
    return Split(tuple(files), rows.tolist())


def _shared_out(rows: Sequence[int]) -> Iterator[range]:
    """All buckets, in ranges with enough rows for a task."""
    start = held = 0
    for end, count in enumerate(rows, 1):
        held += count
        if held >= _TASK_ROWS or end == len(rows):
            yield range(start, end)
            start, held = end, 0


def _tables(cells: Iterator[Cell]) -> Iterator[pa.Table]:
    """At least one table, which may be empty."""
    while some := [*itertools.islice(cells, _CELLS)]:
        yield _table(some)
    yield _table([])


def _table(cells: Sequence[Cell]) -> pa.Table:
    columns = {"key": [key for key, _ in cells], "cell": [cell for _, cell in cells]}
    return pa.table({name: pa.array(column, pa.binary()) for name, column in columns.items()})


def _cells(path: str) -> Iterator[Cell]:
    reader = open_exchange(path)
    for number in range(reader.num_record_batches):
        keys, cells = (column.to_pylist() for column in reader.get_batch(number).columns)
        yield from zip(keys, cells, strict=True)
