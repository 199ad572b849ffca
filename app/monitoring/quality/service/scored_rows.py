"""Reads the batch predictions in a model's tables, for drift and for live quality."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.data.features import join_in_small_tasks, load_version_plan
from tondo.app.errors import NotFound
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.models.batch import PREDICTED_AT, PREDICTED_FROM, ScoredTable, scored_tables
from tondo.app.operations.project_lookup import family_project
from tondo.features.definitions.plan import ServicePlan
from tondo.features.derived.side_tables import locate_plan
from tondo.features.offline.lake import Condition
from tondo.features.offline.log_sample import sample_log
from tondo.features.offline.shuffle.row_sample import RowSample
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.dtypes import DType
from tondo.serving.batch import FAMILY_COLUMN, VERSION_COLUMN, rows_after
from tondo.serving.monitoring.quality_sample import (
    Stratum,
    StratumCount,
    count_strata,
    sample_strata,
)
from tondo.training.gates.learned_rows import load_seen_rows
from tondo.training.package import Package
from tondo.training.package.answer import PREDICTION
from tondo.training.rows.forecast_rows import map_times

_ROW = "__row"


def tables_of_family(platform: MetadataAndLake, family: str) -> list[ScoredTable]:
    """Returns the tables that a model has scored for its own project, the latest last."""
    if not platform.has_lake:
        return []
    return scored_tables(platform.lake(), family, family_project(platform, family))


def read_scored_rows(
    platform: MetadataAndLake, package: Package, version: int, window: tuple[int, int]
) -> tuple[RowSample, str]:
    """Samples the rows that a version scored in a window (UTC µs), and joins their features again.

    Also returns their time column. Raises NotFound if the model has scored no table.
    """
    family, lake = package.manifest.family, platform.lake()
    if not (tables := tables_of_family(platform, family)):
        raise NotFound(
            f"{family} has scored no table yet",
            f"Run: tondo models predict {family} --spine lake.TABLE --out lake.scores",
        )
    plan, time_column = locate_plan(lake, package.plan), tables[-1].time_column
    columns = [time_column, *_input_columns(plan, lake.describe(tables[-1].table).schema.names)]
    names = [
        each.table
        for each in tables
        if each.time_column == time_column
        and {*columns} <= {*lake.describe(each.table).schema.names}
    ]
    where = [Condition(FAMILY_COLUMN, "==", family), Condition(VERSION_COLUMN, "==", version)]
    where += [Condition(PREDICTED_AT, ">=", window[0]), Condition(PREDICTED_AT, "<", window[1])]
    # A first run may score the training rows too, which would hide any drift.
    where.append(Condition(time_column, ">=", _learned_until(platform, family, version)))
    sample = sample_log(lake, names, [*dict.fromkeys(columns)], where)
    rows = sample.rows
    if plan.grid and not plan.horizon:
        times = map_times(rows[time_column].combine_chunks(), plan.grid.floor_all)
        rows = rows.set_column(0, time_column, times)
    return RowSample(
        join_in_small_tasks(platform, plan, rows, time_column), sample.total
    ), time_column


def sample_as_log(
    platform: MetadataAndLake,
    table: ScoredTable,
    bounds: Sequence[Condition],
    every: int,
    spine: str,
) -> tuple[pa.Table, dict[Stratum, StratumCount]]:
    """Returns a sample of a table's predictions in the form of the log, and counts of all.

    ``bounds`` are conditions on ``at``. Rows that a version may have learned from are left out.
    Rows keep their event ids unless they came from another table than the model's ``spine``.
    """
    lake, cutoffs, plans = platform.lake(), dict[int, int](), dict[int, ServicePlan]()
    events, ids = LakeEvents(lake, table.table), event_id_types(platform, table, spine)
    where = [Condition(table.time_column, each.operator, each.value) for each in bounds]
    where.append(Condition(FAMILY_COLUMN, "==", table.family))

    def read(columns: Sequence[str]) -> Iterator[pa.Table]:
        names, start = [*dict.fromkeys([VERSION_COLUMN, table.time_column, *columns])], 0
        for rows in events.pieces(snapshot, names, where):
            versions, is_unseen = rows[VERSION_COLUMN].to_numpy(), np.zeros(len(rows), np.bool_)
            for version in sorted_distinct(versions).tolist():
                if version not in cutoffs:
                    cutoffs[version] = _learned_until(platform, table.family, version)
                is_later = rows_after(rows[table.time_column], cutoffs[version] - 1)
                is_unseen |= (versions == version) & np.asarray(is_later)
            log = {"version": rows[VERSION_COLUMN], "at": rows[table.time_column]}
            log |= {_ROW: np.arange(start, start := start + len(rows))}
            yield pa.table(log | {f"input.{n}": rows[n] for n in columns}).filter(is_unseen)

    with lake.reading(table.table, snapshot := events.latest()):
        counts = count_strata(read([]), every)
        with platform.gallery() as gallery:
            for version in {stratum.version for stratum in counts}:
                key = table.family, version
                if plan := load_version_plan(platform.artifacts(), gallery, key):
                    plans[version] = plan
        names = (name for plan in plans.values() for name in _input_columns(plan, events.names()))
        inputs = [*dict.fromkeys([*names, *ids])]
        origin = [PREDICTED_FROM] if PREDICTED_FROM in events.names() else []
        rows = sample_strata(read([*inputs, *origin, PREDICTION]), counts, every, [_ROW])
    columns = {name: rows[f"input.{name}"] for name in inputs}
    if origin:
        is_from_spine = pc.equal(rows[f"input.{PREDICTED_FROM}"], spine).fill_null(True)
        required = {n for plan in plans.values() for each in plan.required_columns for n in each}
        columns |= {n: pc.if_else(is_from_spine, columns[n], None) for n in ids.keys() - required}
    values = {name: _json_values(column) for name, column in columns.items()}
    fields = [orjson.dumps({n: each[i] for n, each in values.items()}) for i in range(len(rows))]
    log = rows.select(["version", "at"]).append_column(PREDICTION, rows[f"input.{PREDICTION}"])
    for name, column in {
        "request_id": rows[_ROW].cast(pa.string()),
        "row": pa.repeat(0, len(rows)),
        "entities": pa.array(fields, pa.string()),
        "request": pa.repeat("{}", len(rows)),
    }.items():
        log = log.append_column(name, column)
    return log, counts


def event_id_types(platform: MetadataAndLake, table: ScoredTable, spine: str) -> dict[str, DType]:
    """Returns the id columns of the spine's source, if the scored table has them."""
    names = {*platform.lake().describe(table.table).schema.names}
    for source in platform.library().sources():
        if source.table == spine and source.schema and {*source.id_columns} <= names:
            return {name: source.columns[name] for name in source.id_columns}
    return {}


def _input_columns(plan: ServicePlan, stored_names: Sequence[str]) -> list[str]:
    names = plan.key_columns | plan.request_columns | plan.optional_columns
    return [name for name in names if name in stored_names]


def _json_values(column: pa.ChunkedArray) -> list[object]:
    values = column.cast(pa.int64()) if pa.types.is_timestamp(column.type) else column
    return list(values.to_pylist(maps_as_pydicts="strict"))


def _learned_until(platform: MetadataAndLake, family: str, number: int) -> int:
    """Without a cutoff, any row from before the version was made may have trained it."""
    with platform.gallery() as gallery:
        version = gallery.get(family, number)
    return load_seen_rows(version, platform.home.training_sets).until or version.created_at
