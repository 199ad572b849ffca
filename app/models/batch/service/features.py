"""Joins the rows of a batch with the features that a model version was trained on."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.catalog.kept_views import frozen_reason, frozen_view_finding
from tondo.app.data.features import expired_join_warnings, measure_source
from tondo.app.errors import NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.features.batch.bad_value_remarks import bad_value_remarks
from tondo.features.batch.join import spine_column
from tondo.features.definitions.grid import Grid
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.views import FeatureView
from tondo.features.derived.side_tables import locate_plan
from tondo.features.durations import FOREVER
from tondo.features.findings import Finding
from tondo.features.offline.checks.empty_features import empty_feature_remarks
from tondo.features.offline.checks.stored_review import stored_data_remarks
from tondo.features.offline.checks.text_constants import join_constant_remarks
from tondo.features.offline.freshness import caught_up_at
from tondo.features.offline.join import Join
from tondo.features.offline.joining.engine import JoinReport
from tondo.features.offline.joining.external_events import external_ranges
from tondo.features.offline.outputs import write_tables
from tondo.features.online.freshness import Deadline, Freshness
from tondo.features.online.view_ids import view_id
from tondo.training.gallery import ModelVersion
from tondo.training.package.candidates.plan import EXCLUDE_COUNT
from tondo.training.rows.forecast_rows import map_times

_OWN_TIME = "__own_time"


@dataclass(frozen=True, slots=True)
class BatchJoin:
    """Runs all joins of a batch on the same snapshots, and collects their warnings."""

    platform: Platform
    join: Join
    time_column: str
    snapshots: Mapping[str, int]
    findings: list[Finding] = field(default_factory=list)
    _checked_plans: set[str] = field(default_factory=set)

    def __call__(self, plan: ServicePlan, rows: Path, out: Path) -> Path:
        """Writes the rows with the plan's features to ``out``, and returns that path."""
        plan = locate_plan(self.platform.lake(), plan)
        join = partial(self.join, snapshots=self.snapshots)
        report = join_for_model(join, plan, rows, out, self.time_column)
        plan = replace(plan, outputs=tuple(o for o in plan.outputs if o.column != EXCLUDE_COUNT))
        findings = bad_value_remarks(plan, report.bad_values, report.rows)
        if plan.fingerprint not in self._checked_plans:  # items may be joined for many times
            self._checked_plans.add(plan.fingerprint)
            findings += self._check_data(plan, rows, out)
        reported = {(each.code, each.subject) for each in self.findings}
        self.findings.extend(each for each in findings if (each.code, each.subject) not in reported)
        return out

    def _check_data(self, plan: ServicePlan, rows: Path, out: Path) -> Iterator[Finding]:
        lake, snapshots = self.platform.lake(), self.snapshots
        views, ranges = (
            (each.view for each in plan.views),
            external_ranges([plan], rows, self.time_column, includes_lake=True),
        )
        yield from empty_feature_remarks(plan, out)
        yield from expired_join_warnings(self.platform, plan, rows, self.time_column, snapshots)
        yield from join_constant_remarks(plan, out, lake, snapshots, ranges)
        yield from stored_data_remarks(views, lake, snapshots, ranges=ranges)


def join_for_model(
    join: Join, plan: ServicePlan, rows: Path, out: Path, time_column: str
) -> JoinReport:
    """Joins rows as of the latest time of the model's grid, or else as of their own."""
    grid = plan.grid
    if grid is None or plan.horizon or not pq.read_metadata(rows).num_rows:
        return join(plan, rows, out, time_column=time_column)
    rounded, joined = out.with_name("rounded.parquet"), out.with_name("joined-on-grid.parquet")
    write_tables(rounded, (_round_times(each, time_column, grid) for each in read_row_groups(rows)))
    report = join(plan, rounded, joined, time_column=time_column)
    tables = (_with_times(each, time_column, each[_OWN_TIME]) for each in read_row_groups(joined))
    write_tables(out, (each.drop_columns(_OWN_TIME) for each in tables))
    return report


def frozen_view_warnings(
    platform: MetadataAndLake, version: ModelVersion, plan: ServicePlan
) -> Iterator[Finding]:
    """Warns about a version's views that no longer get new rows."""
    for view in (each.view for each in plan.views):
        if reason := frozen_view_reason(platform, view):
            yield frozen_view_finding(version, view, reason)


def frozen_view_reason(platform: MetadataAndLake, view: FeatureView) -> str:
    """Returns why a view that was redefined no longer gets new rows, or "" if it does."""
    library = platform.library()
    try:
        is_redefined = library.view(view.name).fingerprint != view.fingerprint
    except NotFound:
        return ""
    return frozen_reason(view, library) if is_redefined else ""


def batch_deadline(
    platform: MetadataAndLake, version: ModelVersion, plan: ServicePlan
) -> Deadline | None:
    """Returns the time after which the lake is too far behind for a version's rows, if any."""
    lake, views = platform.lake(), {}
    for each in locate_plan(lake, plan).views:
        source = each.view.source
        record = measure_source(platform, lake, source, [version])
        if frozen_view_reason(platform, each.view) and record.newest is not None:
            record = replace(record, behind_since=record.newest + 1, cause="frozen")
        elif (time := caught_up_at(lake, source, FOREVER)) < FOREVER:
            record = replace(record, behind_since=time)
        views[view_id(each.view)] = record
    deadlines = Freshness(views).deadlines(replace(plan, clock="wall"), version.digest)
    if deadlines and plan.grid:  # a row is read as of the grid time before it
        return deadlines[0]._replace(time=plan.grid.around(deadlines[0].time)[2] - 1)
    return deadlines[0] if deadlines else None


def read_row_groups(path: Path) -> Iterator[pa.Table]:
    """Reads a Parquet file, one row group at a time."""
    with pq.ParquetFile(path) as file:
        yield from map(file.read_row_group, range(file.num_row_groups))


def _round_times(rows: pa.Table, column: str, grid: Grid) -> pa.Table:
    times = map_times(spine_column(rows, column, "time"), grid.floor_all)
    return _with_times(rows.append_column(_OWN_TIME, rows[column]), column, times)


def _with_times(rows: pa.Table, column: str, times: pa.Array) -> pa.Table:
    return rows.set_column(rows.column_names.index(column), column, times)
