"""Joins the rows of a batch with the features that a model version was trained on."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.catalog.kept_views import frozen_reason, frozen_view_finding
from tondo.app.installation.compose import Platform
from tondo.features.algebra.view import to_micros_array
from tondo.features.batch.join import spine_column
from tondo.features.definitions.grid import Grid
from tondo.features.definitions.plan import ServicePlan
from tondo.features.findings import Finding
from tondo.features.offline.join import Join, JoinReport
from tondo.features.offline.outputs import write_tables
from tondo.training.gallery import ModelVersion

_OWN_TIME = "__own_time"


def join_for_model(
    join: Join, plan: ServicePlan, rows: Path, out: Path, time_column: str
) -> JoinReport:
    """Joins a forecast's rows as of the latest time of its grid, and others as of their own."""
    grid = plan.grid
    if grid is None or not pq.read_metadata(rows).num_rows:
        return join(plan, rows, out, time_column=time_column)
    rounded, joined = out.with_name("rounded.parquet"), out.with_name("joined-on-grid.parquet")
    write_tables(rounded, (_round_times(each, time_column, grid) for each in _read(rows)))
    report = join(plan, rounded, joined, time_column=time_column)
    tables = (_with_times(each, time_column, each[_OWN_TIME]) for each in _read(joined))
    write_tables(out, (each.drop_columns(_OWN_TIME) for each in tables))
    return report


def frozen_view_warnings(
    platform: Platform, version: ModelVersion, plan: ServicePlan
) -> Iterator[Finding]:
    """Warns about a version's views that no longer get new rows."""
    library = platform.library()
    applied = {view.name: view.fingerprint for view in library.views()}
    for view in (each.view for each in plan.views):
        if applied.get(view.name, view.fingerprint) != view.fingerprint and (
            reason := frozen_reason(view, library)
        ):
            yield frozen_view_finding(version, view, reason)


def _read(path: Path) -> Iterator[pa.Table]:
    with pq.ParquetFile(path) as file:
        yield from map(file.read_row_group, range(file.num_row_groups))


def _round_times(rows: pa.Table, column: str, grid: Grid) -> pa.Table:
    times = spine_column(rows, column, "time")
    if len(known := times.drop_null()):
        rounded = grid.floor_all(to_micros_array(times.fill_null(known[0])))
        times = pa.array(rounded, times.type, mask=times.is_null().to_numpy(zero_copy_only=False))
    return _with_times(rows.append_column(_OWN_TIME, rows[column]), column, times)


def _with_times(rows: pa.Table, column: str, times: pa.Array) -> pa.Table:
    return rows.set_column(rows.column_names.index(column), column, times)
