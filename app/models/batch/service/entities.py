"""Selects the entities to score when a batch has no rows."""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import partial

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.access.roles import Identity
from tondo.app.catalog.row_origins import RowLineage
from tondo.app.catalog.view_versions import version_grid
from tondo.app.data.features import check_derived_table
from tondo.app.errors import BadInput, NotFound
from tondo.app.installation.pending_erasures import wait_for_erasures
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.models.batch.policy import Period
from tondo.app.models.batch.service.models import BatchVersion, versions_of
from tondo.app.operations.project_lookup import family_project
from tondo.app.projects.apply import check_source_readable
from tondo.features.aggregations.count import count
from tondo.features.algebra.cells import NEVER
from tondo.features.batch.timeline import format_time
from tondo.features.definitions import periods
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.horizon import HORIZON_FIELD, Horizon
from tondo.features.definitions.labels import Label
from tondo.features.definitions.periods import format_period
from tondo.features.definitions.schedule import Schedule
from tondo.features.definitions.sources import Source
from tondo.features.derived.side_tables import locate_plan
from tondo.features.durations import DAY, Duration
from tondo.features.findings import Finding
from tondo.features.labels.coverage import measure_coverage
from tondo.features.labels.regular_rows import regular_rows
from tondo.features.offline.events import open_event_table
from tondo.features.offline.freshness import newest_row
from tondo.features.offline.joining.spine import EVENT_TIME
from tondo.features.offline.lake import Condition
from tondo.features.offline.training_set import staging_folder
from tondo.features.online.freshness import LOAD_DELAY
from tondo.features.values.dtypes import arrow_schema, to_arrow
from tondo.features.values.naming import short_name
from tondo.training.gallery import ModelVersion
from tondo.training.package.python_functions import reject_functions

_ONCE = Duration(20 * 365 * int(DAY) + 1)
"""An interval so long that a schedule has hardly any time besides its anchor.

It is not a whole number of days, which would follow the clock changes of a zone.
"""


@dataclass(frozen=True, slots=True)
class Entities:
    """One row per entity, with its key and the time to score it at."""

    rows: pa.Table
    time_column: str
    at: int
    origin: RowLineage
    remarks: tuple[Finding, ...]


def select_entities(
    platform: MetadataAndLake,
    caller: Identity,
    model: BatchVersion,
    at: int | None,
    *,
    may_be_empty: bool = False,
) -> Entities:
    """Selects the entities to score at ``at`` (UTC µs). Raises BadInput, NotFound or Forbidden.

    With ``Spine(every=…)``, they are those that would get a training row. Otherwise, they are all
    that the model's views have seen. The time defaults to now, or to the end of the data if that
    is earlier: in an old export, every entity would seem to have left.
    """
    wait_for_erasures(platform.home)
    version = versions_of(model)[0]
    if version.inputs.get("population") is None:
        return _known_entities(platform, caller, version, at)
    return _active_entities(platform, caller, version, at, may_be_empty)


def regular_time(model: BatchVersion, period: Period) -> int | None:
    """Returns a period's last time that has the time of day of the training rows, if any."""
    if (population := versions_of(model)[0].inputs.get("population")) is None:
        return None
    times = _daily(Schedule(**population["schedule"])).times(period.start + 1, period.end)
    return int(times[-1]) if len(times) else None


def _known_entities(
    platform: MetadataAndLake, caller: Identity, version: ModelVersion, at: int | None
) -> Entities:
    lake, now = platform.lake(), platform.clock.now()
    plan = locate_plan(lake, platform.package(version.digest).plan)
    keys, fields = plan.required_columns
    views = [
        each
        for each in plan.views
        if {*each.key_columns} == {*keys}
        and each.view.event_key_columns == each.view.stored_key_columns
    ]
    if not views or fields.keys() - keys.keys():
        raise BadInput(
            f"{version.name} needs rows to score, because it reads {', '.join(keys | fields)}",
            "Pass a file or table with keys and timestamps: --spine FILE, or rows= in Python.",
        )
    sources = [each.view.source for each in views]
    ends = [newest_row(lake, each, now) + 1 for each in sources if not each.has_facts]
    is_old = at is None and ends and NEVER + 1 < max(ends) < now - LOAD_DELAY
    time = max(ends) if is_old else now if at is None else at
    if is_old and plan.grid:  # the last row describes the period that it starts
        time = min(now, plan.grid.around(time)[2])
    rows = arrow_schema(keys).empty_table()
    for view, source in zip(views, sources, strict=True):
        check_source_readable(platform, caller, source)
        table = open_event_table(source, lake)
        where = [Condition(source.available_at, "<", time)]
        for batch in table.pieces(table.latest(), view.view.event_key_columns, where):
            batch = batch.rename_columns(view.key_columns).select([*keys]).cast(rows.schema)
            rows = pa.concat_tables([rows, batch.drop_null()]).group_by([*keys]).aggregate([])
    rows = rows.sort_by([(key, "ascending") for key in keys])
    names = " or ".join(dict.fromkeys(each.name for each in sources))
    note = f"Scored each entity with a row of {names} before {format_time(time)}."
    origin = RowLineage(
        sources[0].table,
        dict(zip(views[0].key_columns, views[0].view.event_key_columns, strict=True)),
        version.family,
    )
    remarks = (Finding("row-selection", note),)
    return Entities(_with_times(rows, plan.horizon, time), EVENT_TIME, time, origin, remarks)


def _with_times(keys: pa.Table, horizon: Horizon | None, time: int) -> pa.Table:
    """A forecast gets a row for each of its horizons, with the time that it is for."""

    def rows_at(row_time: int) -> pa.Table:
        times = pa.repeat(pa.scalar(row_time, to_arrow("time")), len(keys))
        return keys.append_column(EVENT_TIME, times)

    if horizon is None:
        return rows_at(time)
    return pa.concat_tables(
        rows_at(int(horizon.forecast_times(np.array([time]), steps)[0])).append_column(
            HORIZON_FIELD, pa.repeat(horizon.format(steps), len(keys))
        )
        for steps in horizon.steps
    )


def _active_entities(
    platform: MetadataAndLake,
    caller: Identity,
    version: ModelVersion,
    at: int | None,
    may_be_empty: bool,
) -> Entities:
    population = version.inputs["population"]
    open_source, lake = partial(_open_source, platform, caller, version), platform.lake()
    source = dated_source = open_source(population["source"], population["table"])
    schedule, now = Schedule(**population["schedule"]), platform.clock.now()
    keys, time_column, where = (
        population["keys"],
        population["time"],
        from_data(population["where"]),
    )
    reject_functions(f"where= of {version.name}", where)  # the version may have been imported
    if schedule.active_within is None:  # as in training, the times end with the label's events
        dated_source = open_source(population["label_source"], population["label_table"])
    events = Label(dated_source, count(), within=schedule.every, on=(), wait=Duration(0))
    coverage = measure_coverage(events, lake, now=now)
    if coverage.until is None:
        hint = f"Run: tondo features ingest {dated_source.name} FILE"
        raise BadInput(f"source {dated_source.name!r} has no events", hint)
    grid, requested_time = version_grid(version), now if at is None else at
    end = grid.around(coverage.until)[2] if grid else _end_of_data(schedule, coverage.until)
    requested_time = grid.floor(requested_time) if grid else requested_time
    time = min(requested_time, end) if at is None else requested_time
    with staging_folder(platform.home.training_sets) as scratch:
        rows = regular_rows(
            source,
            keys,
            replace(schedule, every=_ONCE, anchor=time),
            lake,
            time_column=time_column,
            where=where,
            snapshots=coverage.snapshots,
            now=now,
            until=time,
            scratch=scratch,
        )
    rows = rows.filter(pc.equal(rows[time_column].cast(pa.int64()), time))
    period = f"in the {format_period(schedule.active_within)} " if schedule.active_within else ""
    condition = f"an event of {source.name} {period}before {format_time(time)}"
    if not (rows.num_rows or may_be_empty):
        span = f"{format_time(coverage.start)} and {format_time(end)}"
        raise BadInput(f"no entity has {condition}", f"Set --at to a time between {span}.")
    remarks = [Finding("row-selection", f"Scored each entity with {condition}.")]
    if requested_time > end:
        effect = "entities may seem less active than they are"
        if at is None:
            effect = "the predictions are for that date. To choose another time, set --at"
        remarks.append(
            Finding(
                "old-data",
                f"{dated_source.name} ends at {format_time(coverage.until)}, so {effect}.",
                subject=dated_source.name,
            )
        )
    origin = RowLineage(source.table, {key: key for key in keys}, version.family)
    return Entities(rows, time_column, time, origin, tuple(remarks))


def _end_of_data(schedule: Schedule, last_event: int) -> int:
    """Returns the first time after the last event that has the training rows' time of day."""
    return int(_daily(schedule).times(last_event + 1, last_event + 3 * DAY)[0])


def _daily(schedule: Schedule) -> Schedule:
    """Returns a schedule with the same times of day, and at least one on every day."""
    step = min(periods.Period.of(schedule.every).longest, int(DAY))
    return replace(schedule, every=Duration(step))


def _open_source(
    platform: MetadataAndLake, caller: Identity, version: ModelVersion, name: str, table: str
) -> Source:
    """Finds an applied source, and checks that the caller may read it and that it is usable."""
    # The family's project comes first, because stored names vary between installations.
    project = family_project(platform, version.family)
    stored_name = platform.names("Source").find_stored_name(project, "Source", name)
    sources = platform.library().sources()
    matches = [each for each in sources if each.name == stored_name] or [
        each for each in sources if each.table == table and name in ("", short_name(each.name))
    ]
    if not matches:
        raise NotFound(
            f"source {name or table!r} of {version.name} not found",
            "Add it to definitions.py and run tondo apply, or pass the rows with --spine.",
        )
    source = min(matches, key=lambda each: each.event_time != version.inputs["population"]["time"])
    check_source_readable(platform, caller, source)
    check_derived_table(platform, source.table)
    return source
