"""Computes tail cells in tasks, for events that do not fit in memory."""

from __future__ import annotations

import heapq
import itertools
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial

import numpy as np
import pyarrow as pa

from tondo.features.definitions.views import FeatureView
from tondo.features.offline.joining.staged_join import StageRunner
from tondo.features.offline.shuffle.exchange import (
    ExchangePath,
    open_exchange,
    open_partition,
    write_parts,
)
from tondo.features.online.loading.cell_errors import CellErrors
from tondo.features.online.loading.event_shuffle import (
    BucketGroup,
    ReadableChunk,
    shuffle_by_entity,
    without_event_ids,
)
from tondo.features.online.loading.tail_cells import tail_cells
from tondo.features.online.loading.tail_parts import PartWriter, TailPart
from tondo.features.online.store import Cell

_MERGE_BATCH_SIZE = 1_000
"""The number of cells read at a time from each task's output during the merge."""


class CellTasks:
    """Shuffles events by entity, and then computes the cells at ``cut`` (UTC µs) on request.

    ``folder`` must be accessible to all tasks, and exist until the cells have been consumed.
    """

    def __init__(
        self,
        view: FeatureView,
        chunks: Sequence[ReadableChunk],
        cut: int,
        folder: ExchangePath,
        runner: StageRunner,
    ) -> None:
        self._groups = shuffle_by_entity(view, chunks, cut, folder, runner)
        self._view, self._cut = without_event_ids(view), cut
        self._folder, self._runner = folder, runner

    def __iter__(self) -> Iterator[Cell]:
        return self.collect()

    def collect(self, errors: CellErrors | None = None) -> Iterator[Cell]:
        """Returns all cells to this process, sorted by key. Adds their errors to ``errors``."""
        paths = self._run(partial(_write_file, self._folder), errors)
        return heapq.merge(*map(_read_cells, paths))

    def read_events(self) -> Iterator[pa.Table]:
        """Returns the shuffled events to this process, one group of entities at a time."""
        return (group.read() for group in self._groups)

    def write_parts(self, writer: PartWriter, errors: CellErrors) -> list[TailPart]:
        """Has each task write its cells to a server. Adds their errors to ``errors``."""
        return self._run(lambda _index, cells: writer(cells), errors)

    def _run[Output](
        self, write: Callable[[int, Iterator[Cell]], Output], errors: CellErrors | None
    ) -> list[Output]:
        view, cut, should_count = self._view, self._cut, errors is not None

        def task(events: BucketGroup) -> tuple[Output, CellErrors]:
            cells, task_errors = tail_cells(view, events.read(), cut), CellErrors()
            if should_count:
                cells = task_errors.count(view, cut, cells)
            return write(events.buckets.start, cells), task_errors

        results = self._runner("entities", task, self._groups)
        if errors is not None:
            for _, task_errors in results:
                errors.add(task_errors)
        return [output for output, _ in results]


def compute_cells_with_spill(
    view: FeatureView,
    blocks: Iterable[pa.Table],
    cut: int,
    folder: ExchangePath,
    runner: StageRunner,
) -> CellTasks:
    """Writes events that only this process can read to ``folder``, and returns their tasks.

    ``blocks`` may include late, malformed and duplicate events.
    """
    chunks = []
    for index, block in enumerate(blocks):
        chunks.append(_SpilledChunk(f"{folder}/block-{index}.arrow", block.num_rows))
        write_parts(chunks[-1].path, [block])
    return CellTasks(view, chunks, cut, folder, runner)


@dataclass(frozen=True, slots=True)
class _SpilledChunk:
    """A ``ReadableChunk`` in an exchange file."""

    path: str
    rows: int
    cut: None = None

    def read(self, columns: Sequence[str] | None = None) -> pa.Table:
        events = open_partition(self.path, 0)
        return events.select(columns or events.column_names)


def _write_file(folder: ExchangePath, index: int, cells: Iterator[Cell]) -> str:
    path = f"{folder}/cells-{index}.arrow"
    write_parts(path, _cells_to_tables(cells))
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
