"""Scores one period of a schedule, and measures how far its sources have come."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from tondo.app.catalog.cron import occurrences_after, previous_occurrence
from tondo.app.catalog.data_rights import project_identity
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.specs import ScheduleSpec
from tondo.app.data.features import input_sources, land_stream, measure_source
from tondo.app.errors import Conflict, NotFound
from tondo.app.installation.compose import Platform
from tondo.app.models.batch.policy import (
    InputProgress,
    LateInput,
    Period,
    covered_until,
    late_inputs,
)
from tondo.app.models.batch.results import BatchPredictionResult
from tondo.app.models.batch.service.batch import Batch
from tondo.app.models.batch.service.entities import regular_time, select_entities
from tondo.app.models.batch.service.models import BatchVersion, find_scheduled_model, versions_of
from tondo.app.models.batch.service.predicting import output_project, readable_table, write_table
from tondo.app.models.runs import new_run_id
from tondo.app.operations.data_access import DataAccess
from tondo.features.definitions.derivations import upstream_sources
from tondo.features.definitions.sources import Source
from tondo.features.derived.side_tables import locate_plan
from tondo.features.offline.freshness import caught_up_at
from tondo.features.offline.joining.spine import EVENT_TIME
from tondo.features.offline.tables.derived_state import read_state
from tondo.features.system.progress import ProgressCallback
from tondo.features.values.time_ranges import END, START
from tondo.training.gallery import ModelVersion


def period_ending(spec: ScheduleSpec, due_at: int) -> Period:
    """Returns the period whose run is due at one of a schedule's times (UTC µs)."""
    return Period(previous_occurrence(spec.cron, spec.timezone, due_at), due_at)


def score_period(
    platform: Platform, schedule: Resource, due_at: int, on_progress: ProgressCallback
) -> BatchPredictionResult:
    """Adds a period's predictions to the schedule's table, with the rights of its project.

    Raises Conflict if a source is not complete for the period, since a row is scored only once.
    """
    spec, now = ScheduleSpec.model_validate(schedule.spec), platform.clock.now()
    period, identity = period_ending(spec, due_at), project_identity(schedule.project)
    is_latest = now < next(occurrences_after(spec.cron, spec.timezone, due_at), END)
    model = find_scheduled_model(platform, spec.predict, None if is_latest else due_at)
    DataAccess(platform, identity).require_versions(versions_of(model))
    table = spec.spine and readable_table(platform, identity, schedule.project, spec.spine)
    for source in _sources(platform, model, table):
        if source.stream:
            land_stream(platform, source)
    inputs = [] if spec.has_waited_enough(due_at, now) else _measure(platform, model, table)
    scored_at = None if table else regular_time(model, period)
    for late in late_inputs(inputs, period, scored_at):
        raise Conflict(f"source {late.source} {late.reason}", late.hint)
    run, since = new_run_id(model.family), due_at - spec.window if spec.window else START
    batch = Batch(model, table, run, spec.time or EVENT_TIME, now=due_at, k=spec.k)
    if not table:
        entities = select_entities(
            platform, identity, model, scored_at or due_at, may_be_empty=True
        )
        batch = replace(batch, rows=entities)
    elif isinstance(model, ModelVersion) and platform.package(model.digest).plan.horizon:
        batch = replace(batch, span=(since, END))  # the rows of a forecast are in the future
    else:
        batch = replace(batch, span=(since, min(due_at, covered_until(inputs) + 1)))
    project = output_project(platform, schedule.project, model.family)
    return write_table(platform, batch, spec.out, project, on_progress)


def find_late_inputs(
    platform: Platform, schedule: Resource, due_times: Sequence[int]
) -> dict[int, list[LateInput]]:
    """Returns the sources that each of a schedule's runs must wait for. This reads the lake."""
    spec, identity = ScheduleSpec.model_validate(schedule.spec), project_identity(schedule.project)
    model = find_scheduled_model(platform, spec.predict, None)
    table = spec.spine and readable_table(platform, identity, schedule.project, spec.spine)
    inputs = _measure(platform, model, table)
    return {
        period.end: late_inputs(inputs, period, None if table else regular_time(model, period))
        for period in (period_ending(spec, time) for time in due_times)
    }


def _sources(platform: Platform, model: BatchVersion, table: str) -> dict[Source, int | None]:
    """Maps the sources behind the rows to None, and those behind the features to their lag."""
    spines = (each for each in platform.library().sources() if each.table == table)
    sources: dict[Source, int | None] = {
        each: None for source in spines for each in (source, *upstream_sources(source))
    }
    for version in versions_of(model):
        plan = locate_plan(platform.lake(), platform.package(version.digest).manifest.full_plan)
        for view in plan.views:
            sources |= dict.fromkeys(input_sources(view.view), plan.lag + plan.delay)
    return sources


def _measure(platform: Platform, model: BatchVersion, table: str) -> list[InputProgress]:
    lake, now, inputs = platform.lake(), platform.clock.now(), []
    with platform.catalog() as catalog:
        # These have the order of their schedules. One that a model feeds would wait for itself.
        outputs = {each.spec.get("out") for each in catalog.resources("Schedule")}
    for source, lag in _sources(platform, model, table).items():
        progress = InputProgress(
            source.name, bool(source.derived), None, 0, lag or 0, lag is not None
        )
        if source.derived:
            if read_state(lake, source.table):
                progress = replace(progress, reached=caught_up_at(lake, source, now))
        elif source.has_facts or source.table in outputs:
            continue
        else:
            with suppress(NotFound):
                record = measure_source(platform, lake, source, ())
                progress = replace(progress, reached=record.newest, silence=record.silence)
        inputs.append(progress)
    return inputs
