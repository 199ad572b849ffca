"""An out-of-core join at served positions, in the stages of ``staged_join``.

Memory depends on the size of a part and of a bucket, not on the number of requests.
"""

from __future__ import annotations

import shutil
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.entity_keys import keys_to_table, lookup_keys
from tondo.features.algebra.view import to_micros_array
from tondo.features.batch.join import (
    ERROR_PREFIX,
    compute_request_features,
    kernel_inputs,
    with_computed_keys,
)
from tondo.features.batch.kernel import PointInTimeFeatures
from tondo.features.batch.queries import Ints
from tondo.features.definitions.joined import join_plan
from tondo.features.definitions.plan import ServicePlan, ViewPlan, key_inputs_plan, lookup_rounds
from tondo.features.offline.events import open_event_table
from tondo.features.offline.hybrid.boundary import Boundary
from tondo.features.offline.joining.external_events import build_scan_conditions
from tondo.features.offline.joining.join_work import event_partition_key
from tondo.features.offline.joining.snapshots import (
    columns_by_source,
    pin_snapshots,
    resolve_snapshots,
)
from tondo.features.offline.joining.staged_join import ROW_COLUMN, choose_bucket_count
from tondo.features.offline.lake import OFFSET_COLUMN, Condition, Lake
from tondo.features.offline.shuffle.buckets import assign_buckets
from tondo.features.offline.shuffle.exchange import (
    open_partition,
    read_partition,
    write_partitioned,
)
from tondo.features.online.position_join.event_buckets import (
    Backfills,
    EventBuckets,
    Mapper,
    event_columns,
    partition_events,
)
from tondo.features.online.position_join.kernel import PositionKernel
from tondo.features.online.recomputing.boundaries import Boundaries
from tondo.features.online.recomputing.positions import REQUEST_TIME_COLUMN, Positions
from tondo.features.online.recomputing.rejoined import rejoin_events
from tondo.features.online.recomputing.served_events import NEVER
from tondo.features.reading.batching import row_ranges
from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.frozen import FrozenMap

TASK_REQUESTS = 131_072
TASK_EVENTS = 400_000
_CURRENT: Boundaries = FrozenMap()
_MAX_REQUEST_BUCKETS = 32
"""Every task opens a file per part, so a longer log gets more tasks per bucket instead."""


@dataclass(frozen=True, slots=True)
class _Task:
    """One bucket of a view, for a range of parts. ``result`` has one batch per part."""

    kernel: PositionKernel
    events: EventBuckets
    bucket: int
    parts: range
    result: Path


class PositionJoin:
    """Computes a plan's outputs for requests that are stored in parts.

    Each of ``parts`` is an exchange file with keys, request fields, ``REQUEST_TIME_COLUMN`` and
    ``Positions``. ``position_roles`` maps the plan's roles to those whose positions they use; the
    others are computed at the time of the request. ``folder`` must not exist.
    """

    def __init__(
        self,
        plan: ServicePlan,
        parts: Sequence[Path],
        position_roles: Mapping[str, str],
        folder: Path,
    ) -> None:
        # Serving does not shift windows.
        self._plan, self._lag = replace(plan, lag=0), plan.lag + plan.delay
        self._parts, self._position_roles, self._folder = parts, position_roles, folder
        self._tasks: dict[str, list[_Task]] = {}

    def compute(
        self, lake: Lake, backfills: Backfills, run: Mapper, boundaries: Boundaries = _CURRENT
    ) -> None:
        """Computes the stored features of all parts. Raises NotFound or Conflict for a source.

        A view with ``boundaries`` reads its hybrid source once for each of them.
        """
        self._folder.mkdir()
        snapshots = resolve_snapshots(self._plan, lake)
        request_count, first_time, first_cut = self._survey()
        bucket_count = self._choose_bucket_count(lake, request_count)

        def read_events(
            views: Sequence[ViewPlan], folder: Path, boundary: Boundary | None = None
        ) -> dict[Hashable, EventBuckets]:
            source = views[0].view.source
            # With clock="replay", a request can see events that became available after it.
            conditions = build_scan_conditions(views, (first_time, NEVER), inclusive=False)
            tables = open_event_table(source, lake, snapshots, boundary=boundary).pieces(
                snapshots[source.table],
                event_columns(views, backfills),
                [each for each in conditions if each.operator == ">="],
            )
            return partition_events(views, backfills, tables, folder, bucket_count, first_cut, run)

        def compute_view(
            view: ViewPlan, events: Mapping[Hashable, EventBuckets], versions: Sequence[int] = ()
        ) -> None:
            buckets = events[event_partition_key(view)]
            kernel = PositionKernel(
                view,
                self._lag,
                backfills.get(view.role, {}),
                buckets.has_duplicates,
                _joined_load_times(view, lake, first_cut),
                partial(rejoin_events, lake),
            )
            self._compute_view(kernel, buckets, bucket_count, versions, run)

        events: dict[Hashable, EventBuckets] = {}
        with pin_snapshots(lake, snapshots):
            for index, name in enumerate(columns_by_source(self._plan)):
                if views := [v for v in self._plan.views_of(name) if v.role not in boundaries]:
                    events |= read_events(views, self._folder / f"events-{index}")
            for view in (view for views in lookup_rounds(self._plan) for view in views):
                if view.role not in boundaries:
                    compute_view(view, events)
                    continue
                folder = self._folder / "events"
                for boundary, versions in self._group_versions(view, boundaries).items():
                    compute_view(view, read_events([view], folder, boundary), versions)
                    shutil.rmtree(folder)

    def outputs(self, part: int) -> PointInTimeFeatures:
        """Returns a part's values and error masks, by output column."""
        stored = {view.role: self._read_stored(view, part) for view in self._plan.views}
        values, errors = compute_request_features(
            self._plan, open_partition(self._parts[part], 0), REQUEST_TIME_COLUMN, stored
        )
        return PointInTimeFeatures(
            {each.column: values[f"@{each.ref}"] for each in self._plan.outputs},
            {each.column: errors[each.ref] for each in self._plan.outputs if each.ref in errors},
        )

    def _survey(self) -> tuple[int, int, int]:
        """Returns the number of requests, the earliest request time and the earliest cut."""
        count, first_time, first_cut = 0, NEVER, NEVER
        for spine in (open_partition(path, 0) for path in self._parts):
            count += spine.num_rows
            first_time = int(to_micros_array(spine[REQUEST_TIME_COLUMN]).min(initial=first_time))
            for role in self._position_roles.values():
                positions = Positions.from_columns(spine, role)
                first_cut = int(positions.cuts[positions.versions > 0].min(initial=first_cut))
        return count, first_time, first_cut

    def _group_versions(
        self, view: ViewPlan, boundaries: Boundaries
    ) -> dict[Boundary | None, list[int]]:
        """Groups a view's served versions by boundary. None stands for the current one."""
        role, versions = self._position_roles[view.role], set[int]()
        for spine in (open_partition(path, 0) for path in self._parts):
            versions.update(sorted_distinct(Positions.from_columns(spine, role).versions).tolist())
        groups: dict[Boundary | None, list[int]] = {}
        for version in sorted(versions):
            groups.setdefault(boundaries[view.role].get(version), []).append(version)
        return groups

    def _choose_bucket_count(self, lake: Lake, request_count: int) -> int:
        counts = [
            _MAX_REQUEST_BUCKETS  # the size of an external table is unknown
            if source.at is not None
            else choose_bucket_count(lake.describe(source.table).rows, 1, TASK_EVENTS)
            for source, _ in columns_by_source(self._plan).values()
        ]
        for_requests = choose_bucket_count(request_count, 1, TASK_REQUESTS)
        return max([min(for_requests, _MAX_REQUEST_BUCKETS), *counts])

    def _compute_view(
        self,
        kernel: PositionKernel,
        events: EventBuckets,
        bucket_count: int,
        versions: Sequence[int],
        run: Mapper,
    ) -> None:
        """Computes the requests that ``versions`` served, or all if it is empty."""
        all_parts, prefix = range(len(self._parts)), f"view-{sum(map(len, self._tasks.values()))}"
        write_keys = partial(self._write_keys, kernel.view, bucket_count, versions)
        sizes = np.array([*run(write_keys, all_parts)])
        tasks = [
            _Task(kernel, events, bucket, parts, self._folder / f"{prefix}-{bucket}-{parts.start}")
            for bucket in range(bucket_count)
            for parts in row_ranges(sizes[:, bucket].tolist(), TASK_REQUESTS)
            if sizes[parts, bucket].any()
        ]
        self._tasks.setdefault(kernel.view.role, []).extend(run(self._run_task, tasks))
        for part in all_parts:
            self._keys_path(part).unlink()

    def _keys_path(self, part: int) -> Path:
        return self._folder / f"keys-{part}"

    def _write_keys(
        self, view: ViewPlan, bucket_count: int, versions: Sequence[int], part: int
    ) -> list[int]:
        plan, spine = self._plan, open_partition(self._parts[part], 0)
        if plan.keys_of(view.role):
            inputs = key_inputs_plan(plan, view.role).views
            stored = {each.role: self._read_stored(each, part) for each in inputs}
            spine = with_computed_keys(plan, [view], spine, REQUEST_TIME_COLUMN, stored)
        keys = kernel_inputs(plan, view, spine, REQUEST_TIME_COLUMN)
        buckets = assign_buckets(keys_to_table(lookup_keys(view, keys)), bucket_count)
        positions = Positions.from_columns(spine, self._position_roles.get(view.role))
        keys = keys.append_column(ROW_COLUMN, pa.array(np.arange(len(keys), dtype=np.int32)))
        for name, column in positions.to_columns(view.role).items():
            keys = keys.append_column(name, column)
        if versions:
            is_selected = np.isin(positions.versions, versions)
            keys, buckets = keys.filter(is_selected), buckets[is_selected]
        return write_partitioned(self._keys_path(part), keys, buckets, bucket_count)

    def _run_task(self, task: _Task) -> _Task:
        view = task.kernel.view
        tables = [open_partition(self._keys_path(part), task.bucket) for part in task.parts]
        # Parts differ in their number of offsets if a stream had no heads yet.
        rows = pa.concat_tables(tables, promote_options="default").combine_chunks()
        columns = event_columns([view], {view.role: task.kernel.backfills})
        events = read_partition(task.events.paths, task.bucket).select(columns)
        keys = rows.select(range(rows.column_names.index(ROW_COLUMN)))
        positions = Positions.from_columns(rows, view.role)
        order, features = task.kernel.compute(events.combine_chunks(), keys, positions)
        features = features.append_column(ROW_COLUMN, rows[ROW_COLUMN].take(order))
        masks = [ERROR_PREFIX + name for name in view.features]
        features = features.drop_columns([n for n in masks if not pc.any(features[n]).as_py()])
        parts = np.repeat(np.arange(len(tables)), [table.num_rows for table in tables])
        write_partitioned(task.result, features, parts[order], len(tables))
        return task

    def _read_stored(self, view: ViewPlan, part: int) -> pa.Table:
        """Returns a view's features for a part, with masks for those that have errors."""
        tasks = (task for task in self._tasks[view.role] if part in task.parts)
        tables = [open_partition(task.result, part - task.parts.start) for task in tasks]
        rows = pa.concat_tables(tables, promote_options="default")
        order = np.empty(rows.num_rows, dtype=np.int32)
        order[rows[ROW_COLUMN].to_numpy()] = np.arange(rows.num_rows)
        rows = rows.drop_columns([ROW_COLUMN]).take(order)
        return pa.table(
            {
                name: rows[name].fill_null(False) if name.startswith(ERROR_PREFIX) else rows[name]
                for name in rows.column_names
            }
        )


def _joined_load_times(view: ViewPlan, lake: Lake, first_cut: int) -> Ints:
    """Returns when files added rows to the tables that a stream joins, which its heads miss."""
    times = np.zeros(0, dtype=np.int64)
    plan = join_plan(view.view.source, view.source_columns)
    if plan is None or view.view.source.stream is None or first_cut == NEVER:
        return times
    for source, _ in columns_by_source(plan).values():
        table, column = open_event_table(source, lake), source.available_at
        recent = [Condition(column, ">=", first_cut)]
        for rows in table.pieces(table.latest(), [column, OFFSET_COLUMN], recent):
            loaded_times = rows[column].filter(rows[OFFSET_COLUMN].is_null())
            times = sorted_distinct(times, to_micros_array(loaded_times))
    return times
