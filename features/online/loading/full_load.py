"""A full load: computes a view's tail cells from all events in a snapshot."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial

import pyarrow as pa

from tondo.features.algebra.view import valid_events
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.offline.events import open_event_table
from tondo.features.offline.joining.staged_join import StageRunner
from tondo.features.offline.lake import Condition, Lake
from tondo.features.offline.tables.event_files import EventFile, group_event_files, iter_file_tables
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.online.loading.cell_errors import CellErrors
from tondo.features.online.loading.cell_tasks import CellTasks, compute_cells_with_spill
from tondo.features.online.loading.tail_cells import (
    IN_MEMORY_ROWS,
    rechunk_tables,
    tail_cells,
)
from tondo.features.online.loading.tail_parts import SupportsTailParts
from tondo.features.online.provenance import Version
from tondo.features.online.store import Cell, OnlineStore
from tondo.features.system.lake_files import is_local
from tondo.features.system.progress import ProgressCallback


def write_full_tail(
    view: FeatureView,
    cells: Iterable[Cell],
    store: OnlineStore,
    version: Version,
    errors: CellErrors,
) -> int:
    """Stores the result of ``cells_before_cut``, counts its errors and returns the cell count."""
    if not isinstance(cells, CellTasks):
        return store.write_tail(version, errors.count(view, version.cut, cells))
    if isinstance(store, SupportsTailParts) and store.accepts_parts(version.view):
        return store.write_tail_parts(version, partial(cells.write_parts, errors=errors))
    return store.write_tail(version, cells.collect(errors))


def cells_before_cut(
    view: FeatureView,
    lake: Lake,
    snapshot: int,
    cut: int,
    folder: str,
    runner: StageRunner,
    progress: ProgressCallback | None = None,
) -> Iterable[Cell]:
    """Returns a cell for each entity with events before the cut (UTC µs), sorted by key.

    The tasks of ``runner`` read a large lake table themselves. External and joined sources are read
    by this process. ``folder`` must be accessible to all tasks, and outlive the result.
    """
    if chunks := _plan_lake_chunks(view, lake, snapshot, cut, folder):
        return CellTasks(view, chunks, cut, folder, runner)
    blocks = rechunk_tables(chunks_before_cut(view, lake, snapshot, cut))
    first_block, second_block = next(blocks), next(blocks, None)
    if second_block is None:
        return tail_cells(view, valid_events(first_block, view.source), cut, progress)
    return compute_cells_with_spill(
        view, itertools.chain([first_block, second_block], blocks), cut, folder, runner
    )


def chunks_before_cut(
    view: FeatureView, lake: Lake, snapshot: int, cut: int, where: Sequence[Condition] = ()
) -> Iterator[pa.Table]:
    """Yields chunks of a snapshot's events that were available before a cut (UTC µs).

    Late, malformed and duplicate events are not filtered out.
    """
    conditions = [Condition(view.source.available_at, "<", cut), *where]
    return open_event_table(view.source, lake).pieces(snapshot, event_columns(view), conditions)


def event_columns(view: FeatureView) -> tuple[str, ...]:
    """Returns every source column that can affect a view's cells."""
    input_columns = view.columns_read()
    return tuple(dict.fromkeys((*input_columns, *view.source.deciding_columns(input_columns))))


@dataclass(frozen=True, slots=True)
class _LakeChunk:
    """A ``ReadableChunk`` of data files, which a task can read without the lake's catalog."""

    source: Source
    files: tuple[EventFile, ...]
    schema: pa.Schema
    cut: int

    @property
    def rows(self) -> int:
        return sum(file.rows for file in self.files)

    def read(self, columns: Sequence[str] | None = None) -> pa.Table:
        columns = columns or self.schema.names
        schema = pa.schema([self.schema.field(name) for name in columns])
        try:
            tables = list(iter_file_tables(self.files, self.source, columns))
        except (pa.ArrowInvalid, OSError) as error:
            # Imported late, because loading Iceberg takes longer than a task.
            from tondo.features.offline.iceberg.damage import check_readable
            from tondo.features.offline.iceberg.files import LakeIO, translate_storage_errors

            with translate_storage_errors(self.source.table):
                if isinstance(error, pa.ArrowInvalid) or is_local(self.files[0].path):
                    check_readable(LakeIO(), (file.path for file in self.files))
                raise
        return pa.concat_tables(table.cast(schema) for table in tables)


def _plan_lake_chunks(
    view: FeatureView, lake: Lake, snapshot: int, cut: int, folder: str
) -> list[_LakeChunk]:
    """Groups the data files for tasks. Returns none if this process should read the events."""
    source, list_files = view.source, getattr(lake, "files", None)
    if list_files is None or not snapshot or source.at is not None or source.joins:
        return []
    where = [Condition(source.available_at, "<", cut)]
    files = [
        EventFile(file.path, file.rows)
        for file in list_files(source.table, snapshot=snapshot, where=where)
    ]
    if sum(file.rows for file in files) <= IN_MEMORY_ROWS:
        return []
    if is_local(files[0].path) and not is_local(folder):  # the nodes share no disk
        return []
    schema = LakeEvents(lake, source.table).scan(0, event_columns(view)).schema
    groups = group_event_files(files, schema.names, IN_MEMORY_ROWS)
    return [_LakeChunk(source, group, schema, cut) for group in groups]
