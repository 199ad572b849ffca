"""Materialization: loads a view's history up to a cut into the online store, as a new version."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import reduce
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.entity_keys import event_keys
from tondo.features.algebra.layouts import layout_of
from tondo.features.algebra.view import event_ids, valid_events
from tondo.features.definitions.views import FeatureView
from tondo.features.errors import BadInput, Conflict, DamagedData, NotFound, TondoError
from tondo.features.findings import Finding
from tondo.features.offline.events import open_event_table
from tondo.features.offline.hybrid.boundary import format_minute
from tondo.features.offline.hybrid.events import HybridEvents
from tondo.features.offline.joining.engine import thread_runner
from tondo.features.offline.joining.snapshots import pin_snapshots
from tondo.features.offline.joining.staged_join import StageRunner, collecting, collecting_failures
from tondo.features.offline.lake import OFFSET_COLUMN, Condition, Lake
from tondo.features.offline.metadata_cache import sharing_metadata
from tondo.features.offline.outputs import nested_scratch_dir
from tondo.features.offline.shuffle.exchange import ExchangePath
from tondo.features.online.loading.broken_functions import broken_function_error
from tondo.features.online.loading.cell_errors import CellErrors
from tondo.features.online.loading.full_load import (
    cells_before_cut,
    chunks_before_cut,
    write_full_tail,
)
from tondo.features.online.loading.incremental import (
    FullLoadRequired,
    IncrementalLoad,
    TailRecorder,
)
from tondo.features.online.placement.store import PlacedStore
from tondo.features.online.provenance import Version
from tondo.features.online.recomputing.boundaries import record_boundary
from tondo.features.online.store import OnlineStore, TailSummary
from tondo.features.online.view_ids import first_version_number, view_id
from tondo.features.system.progress import ProgressCallback
from tondo.features.user_code.call_counts import count_calls

StartHeadsCallback = Callable[[Version], None]
RETAINED_VERSIONS = 2
"""The number of versions retained per view: the current one, and one for rollback."""


@dataclass(frozen=True, slots=True)
class MaterializeOutcome:
    """The result of a materialization: the new version and its entity count.

    ``left_out`` counts events that were loaded from files into a streaming source at or after the
    cut. These events are in neither the tail nor a head.

    ``updated_keys`` counts the entities that an incremental load wrote, and is None for a full
    load. ``full_load_reason`` explains why an existing version could not be updated incrementally.
    ``remarks`` warns about features that cannot be computed for some of the written entities.
    """

    version: Version
    keys: int
    left_out: int = 0
    updated_keys: int | None = None
    full_load_reason: str = ""
    remarks: tuple[Finding, ...] = ()


ApproveCallback = Callable[[MaterializeOutcome], None]


@sharing_metadata()
def materialize(
    view: FeatureView,
    lake: Lake,
    store: OnlineStore,
    cut: int,
    *,
    now: int,
    start_heads: StartHeadsCallback | None = None,
    progress: ProgressCallback | None = None,
    run: StageRunner | None = None,
    scratch: ExchangePath | None = None,
    full: bool = False,
    online_id: str = "",
    may_empty: bool = True,
    approve: ApproveCallback | None = None,
) -> MaterializeOutcome:
    """Builds and publishes a view version from the events available before ``cut`` (UTC µs).

    Only entities with new events are written, unless ``full`` is set or the current version cannot
    be updated exactly.

    Events that do not fit in memory are spilled to ``scratch`` and processed by tasks that ``run``
    executes (sequentially by default). If the store is a server, these tasks also write to it.
    ``start_heads`` is called after the tail is written and before it is published, and must block
    until the heads have caught up with the stream. ``online_id`` may name a grid copy, which has no
    heads. ``approve`` sees the outcome before it is published, and raises to prevent that.

    Raises:
        BadInput: If ``cut`` is in the future, or before a hybrid source's boundary.
        NotFound: If the source table does not exist.
        Conflict: If the view was materialized concurrently, or would lose all its entities
            although ``may_empty`` is false.
        FunctionUnavailable: If a function cannot run, or would replace a version with only errors.
    """
    if cut > now:
        raise BadInput(
            f"view {view.name!r}: the cutoff time is in the future",
            "Specify a timestamp in the past.",
        )
    source, name = view.source, online_id or view_id(view)
    hybrid = HybridEvents(source, lake) if source.is_hybrid else None
    snapshot = hybrid.latest(recheck=True) if hybrid else open_event_table(source, lake).latest()
    boundary = hybrid.boundary(snapshot) if hybrid and start_heads else None
    if boundary and cut < boundary.time and name == view_id(view):
        raise BadInput(  # the table's rows between the two would be in neither tail nor head
            f"view {view.name!r}: the cutoff time is before the boundary of {source.at}, "
            f"{format_minute(boundary.time)}",
            "Materialize it without --until.",
        )
    versions = store.versions(name)
    version_number = max((v.number + 1 for v in versions), default=first_version_number(name))
    move_reason = ""
    if isinstance(store, PlacedStore):
        version_number, move_reason = store.begin_load(name)
    partition_count = 0 if source.stream is None or name != view_id(view) else source.partitions
    version = Version(name, version_number, cut, partition_count, snapshot, layout_of(view))
    # Heads read the tail's ids from its snapshot. The lake keeps snapshots of published versions.
    with pin_snapshots(lake, {source.table: snapshot}):
        skipped_count = _count_file_only_events(view, lake, snapshot, cut) if partition_count else 0
        recorder = TailRecorder(view, lake, version)
        run = run or thread_runner(progress, job="materialize")
        updated_keys, full_load_reason = None, move_reason
        if versions and not (full or move_reason):
            load = IncrementalLoad(view, lake, store, versions[0], version)
            try:
                with nested_scratch_dir(scratch) as folder:
                    load.write(folder, run)
                keys, updated_keys = load.entities, load.updated_entities
                remarks = load.errors.remarks(view, updated_keys, is_incremental=True)
            except FullLoadRequired as reason:
                full_load_reason = str(reason)
        if updated_keys is None:
            errors = CellErrors()
            with nested_scratch_dir(scratch) as folder, count_calls() as calls:
                run = collecting(collecting_failures(run, errors.failures), count_calls, calls.add)
                cells = cells_before_cut(view, lake, snapshot, cut, folder, run, progress)
                keys = write_full_tail(view, cells, store, version, errors)
            if versions and (error := broken_function_error(calls, errors.failures)):
                store.drop(version)
                raise error
            if versions and not (keys or may_empty):
                _refuse_to_empty(view, store, versions[0], version)
            remarks = errors.remarks(view, keys, is_incremental=False)
        outcome = MaterializeOutcome(
            version, keys, skipped_count, updated_keys, full_load_reason, tuple(remarks)
        )
        if approve:
            try:
                approve(outcome)
            except TondoError:
                store.drop(version)
                raise
        summary = recorder.summarize(keys, store, None if updated_keys is None else versions[0])
        if start_heads is not None and partition_count:
            start_heads(version)
        if boundary:
            record_boundary(lake, version, boundary)
        _publish(view, store, version, summary)
    for old_version in store.versions(version.view)[RETAINED_VERSIONS:]:
        store.drop(old_version)
    return outcome


def _refuse_to_empty(view: FeatureView, store: OnlineStore, current: Version, new: Version) -> None:
    with suppress(DamagedData):  # there is nothing left to protect
        if (
            (summary := store.tail_summary(current))
            and summary.entities
            and not summary.has_erasures
        ):
            store.drop(new)
            raise Conflict(
                f"{view.source.table} has no rows for view {view.name}, so its "
                f"{summary.entities:,} online entities were kept",
                "Check what fills the table. To empty the view, run: tondo features materialize "
                f"{view.name} --force",
            )


def _publish(view: FeatureView, store: OnlineStore, version: Version, summary: TailSummary) -> None:
    try:
        store.publish(version, summary)
    except NotFound:  # another attempt with the same number has removed the tail
        store.drop(version)
        raise Conflict(
            f"view {view.name!r} was materialized concurrently by another process",
            "Wait for that process to finish, then materialize again if you need newer data.",
        ) from None


def _count_file_only_events(view: FeatureView, lake: Lake, snapshot: int, cut: int) -> int:
    """Counts the events available at or after the cut (UTC µs) that were never streamed."""
    source = view.source
    names = (*source.time_columns, *source.id_columns, OFFSET_COLUMN)
    columns = tuple(dict.fromkeys(names))
    cut_filter = [Condition(source.available_at, ">=", cut)]

    def read_events(are_streamed: bool) -> Iterator[pa.Table]:
        for chunk in open_event_table(source, lake).pieces(snapshot, columns, cut_filter):
            has_offset = pc.is_valid(chunk.column(OFFSET_COLUMN))
            yield chunk.filter(has_offset if are_streamed else pc.invert(has_offset))

    file_events = valid_events(pa.concat_tables(read_events(are_streamed=False)), source)
    if source.id_columns and file_events.num_rows:
        for chunk in read_events(are_streamed=True):
            streamed_ids = event_ids(chunk, source).drop_null()
            is_streamed = pc.is_in(event_ids(file_events, source), value_set=streamed_ids)
            file_events = file_events.filter(pc.invert(is_streamed))
    return int(file_events.num_rows)


def entity_events(
    view: FeatureView, lake: Lake, snapshot: int, cut: int, key: Sequence[Any]
) -> pa.Table:
    """Returns an entity's valid events that were available before ``cut`` (UTC µs).

    The result is empty if the key is null.
    """
    source = view.source
    if None in key:
        return pa.concat_tables(chunks_before_cut(view, lake, 0, cut))

    def select_entity(rows: pa.Table) -> pa.Table:
        parts = zip(event_keys(view, rows), key, strict=False)
        masks = [pc.equal(column, pa.scalar(part, column.type)) for column, part in parts]
        return rows.filter(reduce(pc.and_, masks)) if masks else rows

    chunks = chunks_before_cut(view, lake, snapshot, cut, key_conditions(view, key))
    events = pa.concat_tables(map(select_entity, chunks))
    if not source.id_columns:
        return valid_events(events, source)
    ids = event_ids(events, source)
    unique_ids = ids.unique().drop_null()
    if not len(unique_ids):
        return valid_events(events, source)
    # Only one event per id counts, and it may belong to another entity.
    duplicates = (
        chunk.filter(pc.is_in(event_ids(chunk, source), value_set=unique_ids))
        for chunk in chunks_before_cut(view, lake, snapshot, cut)
    )
    candidates = pa.concat_tables([events.filter(ids.is_null()), *duplicates])
    return select_entity(valid_events(candidates, source))


def key_conditions(view: FeatureView, key: Sequence[Any]) -> list[Condition]:
    """Returns scan filters for the non-null parts of an entity key that the table stores."""
    return [
        Condition(name, "==", part)
        for name, part in zip(view.event_key_columns, key, strict=True)
        if name in view.source.columns and part is not None
    ]
