"""Incremental materialization: merges new events into the current version's cells."""

from __future__ import annotations

import hashlib
import itertools
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from importlib import metadata

import numpy as np
import orjson
import pyarrow as pa

from tondo.features.algebra.cell_merging import CellMerger
from tondo.features.algebra.entity_keys import event_keys
from tondo.features.algebra.fact_rows import deduplicate_facts
from tondo.features.algebra.view import ViewAlgebra, to_micros_array, valid_events
from tondo.features.batch.previous_events import with_previous
from tondo.features.batch.retractions import match_retractions
from tondo.features.batch.tile_updates import group_by_entity
from tondo.features.definitions.views import FeatureView
from tondo.features.errors import DamagedData, NotFound
from tondo.features.language.zones import TZDATA_VERSION
from tondo.features.offline.external.opening import last_erasure
from tondo.features.offline.joining.staged_join import StageRunner
from tondo.features.offline.lake import Condition, Lake, filter_rows, with_manifest_cache
from tondo.features.offline.tables.added_rows import AddedRows, NotAppendOnly, snapshot_rows
from tondo.features.offline.tables.changes import Changes, UnknownChanges
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.online.function_use import event_functions
from tondo.features.online.loading.cell_errors import CellErrors
from tondo.features.online.loading.cell_tasks import compute_cells_with_spill
from tondo.features.online.loading.entity_histories import changed_histories, concat_if_few
from tondo.features.online.loading.full_load import event_columns
from tondo.features.online.loading.new_events import NewEvents
from tondo.features.online.loading.table_progress import (
    TableProgress,
    open_tracked_table,
    progress_after_load,
)
from tondo.features.online.loading.tail_cells import tail_cells
from tondo.features.online.loading.tail_layers import base_changed_error
from tondo.features.online.provenance import Version
from tondo.features.online.store import Cell, OnlineStore, TailSummary, batch_cells

_ALWAYS_INCREMENTAL_ROWS = 100_000
_MAX_NEW_FRACTION = 0.1
"""Cells are merged one by one in this process, so a full load is faster for larger changes."""
_READ_BATCH_BYTES, _READ_BATCH_CELLS = 1 << 20, 250


class FullLoadRequired(Exception):
    """The current version cannot be updated incrementally. The message gives the reason."""


def max_incremental_rows(table_rows: int) -> int:
    """Returns the number of new rows above which a refresh becomes a full load."""
    return max(int(table_rows * _MAX_NEW_FRACTION), _ALWAYS_INCREMENTAL_ROWS)


def tail_recipe(view: FeatureView) -> str:
    """Returns a digest of everything besides the view's fingerprint that affects its cells."""
    try:
        release = metadata.version("tondo")  # a new release may correct wrong values
    except metadata.PackageNotFoundError:
        release = ""
    source = view.source
    columns = {name: source.view_columns[name] for name in sorted(event_columns(view))}
    recipe = [release, TZDATA_VERSION, source.table, columns]
    return hashlib.sha256(orjson.dumps(recipe)).hexdigest()[:16]


class TailRecorder:
    """Builds a new tail's summary.

    Create it before reading, so that the next load notices an erasure or an update in between.
    """

    def __init__(self, view: FeatureView, lake: Lake, version: Version) -> None:
        self._view, self._lake, self._version = view, lake, version
        if view.source.at is None:
            self._rows = snapshot_rows(lake, view.source.table, version.snapshot) or 0
            self._start = None
        else:
            table = open_tracked_table(view.source, lake)
            self._rows = table.estimate_rows(version.snapshot)
            self._start = TableProgress(
                table.bookmark(version.snapshot), last_erasure(view.source, lake)
            )

    def summarize(self, entities: int, store: OnlineStore, base: Version | None) -> TailSummary:
        """Describes the written tail. ``base`` is None after a full load."""
        recipe = tail_recipe(self._view)
        if self._start:
            previous = (base, summary) if base and (summary := store.tail_summary(base)) else None
            recipe += progress_after_load(
                self._view.source, self._lake, self._version, self._start, previous
            ).encode()
        return TailSummary(entities, self._rows, recipe)


class IncrementalLoad:
    """Writes the tail of ``version`` from the tail of ``base``, the view's current version.

    Attributes:
        entities: After ``write``, the number of entities in the new tail.
        updated_entities: After ``write``, the number of entities that had new events.
        errors: After ``write``, the errors in the features of those entities.
    """

    def __init__(
        self, view: FeatureView, lake: Lake, store: OnlineStore, base: Version, version: Version
    ) -> None:
        self._view, self._lake, self._store = view, with_manifest_cache(lake), store
        self._base, self._version = base, version
        # A cell does not hold its last event, and a backfill changes what later events contribute.
        self._recomputes_cells = view.needs_history()
        # Calls can cost far more than merging, so such a view computes as few events as it can.
        self._calls_functions = bool(event_functions(view))
        self.entities = self.updated_entities = 0
        self.errors = CellErrors()

    def write(self, folder: str, run: StageRunner) -> None:
        """Writes the unpublished tail. Raises FullLoadRequired, leaving the store unchanged."""
        self._check_view()
        table = self._view.source.table
        try:
            with ExitStack() as pins:
                summary = self._check_base()
                is_external = self._view.source.at is not None
                events = (
                    self._external_events(summary)
                    if is_external
                    else self._lake_events(summary, pins)
                )
                max_rows = max_incremental_rows(summary.source_rows)
                if not self._calls_functions and events.exceeds(max_rows):
                    raise FullLoadRequired(
                        f"table {table} grew by more than {_MAX_NEW_FRACTION:.0%}"
                    )
                self.entities = summary.entities
                try:
                    cells = self._aggregate(events, folder, run)
                except NotAppendOnly as error:
                    # What retention deletes from the lake must not stay in a tail's lower layers.
                    if not is_external:
                        raise
                    cells = self._recompute(events, max_rows, str(error))
                cells = self.errors.count(
                    self._view, self._version.cut, self._merge_with_base(cells)
                )
                self._store.update_tail(self._version, self._base, cells)
        except (NotAppendOnly, UnknownChanges) as error:
            raise FullLoadRequired(str(error)) from error
        except (DamagedData, NotFound) as error:  # a full load needs no old cells or snapshots
            raise FullLoadRequired(error.what) from error

    def _check_view(self) -> None:
        if not self._view.source.joined.keys().isdisjoint(event_columns(self._view)):
            raise FullLoadRequired("it reads joined features, which can change for past events")
        if self._version.cut < self._base.cut:
            raise FullLoadRequired("the cutoff time is earlier than the current version's")

    def _check_base(self) -> TailSummary:
        """Returns the base's summary if its cells can be reused."""
        summary = self._store.tail_summary(self._base)
        if summary is None or not self._base.layout:
            raise FullLoadRequired("the current version was written by an earlier release")
        if self._base.layout != self._version.layout:
            raise FullLoadRequired("the view's features were reordered, or Tondo was upgraded")
        if summary.has_erasures:
            raise FullLoadRequired("an erasure removed entities from the current version")
        if summary.recipe.partition(" ")[0] != tail_recipe(self._view):
            raise FullLoadRequired("Tondo, the time zone database or the source's columns changed")
        return summary

    def _external_events(self, summary: TailSummary) -> NewEvents:
        view, base, version = self._view, self._base, self._version
        table, progress = (
            open_tracked_table(view.source, self._lake),
            TableProgress.from_summary(summary),
        )
        if progress.full_load_reason:
            raise FullLoadRequired(progress.full_load_reason)
        if progress.erased_at != last_erasure(view.source, self._lake):
            raise FullLoadRequired(f"rows were erased from table {view.source.at}")
        read = partial(table.pieces, version.snapshot)
        read_changes = partial(table.changes, base.snapshot, version.snapshot, progress.bookmark)
        return NewEvents(view, base, version, read, read_changes, progress.is_drained)

    def _lake_events(self, summary: TailSummary, pins: ExitStack) -> NewEvents:
        lake, table, base, version = self._lake, self._view.source.table, self._base, self._version
        pins.enter_context(lake.reading(table, base.snapshot))
        row_count = snapshot_rows(lake, table, base.snapshot)
        if row_count is None:
            raise FullLoadRequired(f"table {table} no longer has the current version's snapshot")
        if row_count != summary.source_rows:
            raise FullLoadRequired(f"rows were erased from table {table}")

        def read_changes(columns: Sequence[str], where: Sequence[Condition]) -> Changes:
            return AddedRows(lake, table, columns, where, pins).changes(
                base.snapshot, version.snapshot
            )

        read = partial(LakeEvents(lake, table).pieces, version.snapshot)
        return NewEvents(self._view, base, version, read, read_changes)

    def _recompute(self, events: NewEvents, max_rows: int, reason: str) -> Iterator[Cell]:
        """Returns whole cells for the entities whose rows were added, updated or deleted."""
        view, base, version = self._view, self._base, self._version
        rows, history = concat_if_few(events.touched_rows()), None
        if rows is not None and (self._calls_functions or rows.num_rows <= max_rows):
            history = changed_histories(view, self._lake, version.snapshot, version.cut, [rows])
        if history is None:
            raise FullLoadRequired(f"{reason}, which affects too many events")
        # A layer can override a cell, but not remove it.
        for key in self._entity_keys(rows) - self._entity_keys(self._counted(history)):
            if self._store.read([(base.view, key)], base.cut)[0].tail is not None:
                raise FullLoadRequired(f"{reason}, which leaves an entity without events")
        self._recomputes_cells = True
        return tail_cells(view, history, version.cut)

    def _counted(self, history: pa.Table) -> pa.Table:
        """Drops the before-images without a row, which alone give an entity no cell."""
        times = to_micros_array(history[self._view.source.available_at])
        return match_retractions(self._view, history, times)[0]

    def _entity_keys(self, rows: pa.Table) -> set[bytes]:
        times, is_selected = np.zeros(rows.num_rows, np.int64), np.ones(rows.num_rows, bool)
        return set(group_by_entity(event_keys(self._view, rows), times, is_selected)[2])

    def _aggregate(self, events: NewEvents, folder: str, run: StageRunner) -> Iterator[Cell]:
        """Returns cells that contain only the new events, or whole cells if they are recomputed."""
        view, cut, blocks = self._view, self._version.cut, events.blocks()
        if self._recomputes_cells:
            history = changed_histories(view, self._lake, self._version.snapshot, cut, blocks)
            if history is None:
                reader = "before_image=" if view.source.before_image else "previous()"
                raise FullLoadRequired(f"{reader} needs too many events of the changed entities")
            if self._calls_functions and not (view.source.before_image or events.has_backfills()):
                history, self._recomputes_cells = self._since_base(history), False
            return tail_cells(view, history, cut)
        first_block, second_block = next(blocks), next(blocks, None)
        if second_block is None:
            return tail_cells(view, valid_events(first_block, view.source), cut)
        blocks = itertools.chain([first_block, second_block], blocks)
        return compute_cells_with_spill(view, blocks, cut, folder, run).collect()

    def _since_base(self, history: pa.Table) -> pa.Table:
        """Returns the events from the base's cut on, with the columns of their previous events."""
        view = self._view
        events = with_previous(view, deduplicate_facts(history, view), view.aggregations.values())
        return filter_rows(events, [Condition(view.source.available_at, ">=", self._base.cut)])

    def _merge_with_base(self, new_cells: Iterator[Cell]) -> Iterator[Cell]:
        base = self._base
        merger = CellMerger(ViewAlgebra(self._view).slots, self._version.cut)
        for batch in batch_cells(new_cells, _READ_BATCH_BYTES, _READ_BATCH_CELLS):
            stored_cells = self._store.read([(base.view, key) for key in batch], base.cut)
            for (key, cell), stored in zip(batch.items(), stored_cells, strict=True):
                if stored.version != base:
                    raise base_changed_error(base)
                self.updated_entities += 1
                if stored.tail is None:
                    self.entities += 1
                    yield key, cell
                else:
                    yield key, cell if self._recomputes_cells else merger.merge(stored.tail, cell)
