"""Starts scheduled training runs and updates each schedule's status."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any

from tondo.app.catalog.automation_rights import check_running_automation
from tondo.app.catalog.cron import occurrences_after
from tondo.app.catalog.production import without_drafts
from tondo.app.catalog.resources import Status, StatusCondition, StoredResource
from tondo.app.catalog.run_phases import (
    ACTIVE_PHASES,
    FAILED,
    PENDING,
    SUCCEEDED,
    UNCHANGED,
    job_id_for_run,
)
from tondo.app.catalog.run_status import (
    LOST_RUN_MESSAGE,
    build_run_status,
    failure_detail,
    final_status,
    run_message,
    save_run,
)
from tondo.app.catalog.specs import ScheduleSpec
from tondo.app.catalog.store import Catalog
from tondo.app.errors import TondoError
from tondo.app.installation.compose import Platform
from tondo.app.models.automation.policy.order import take_turn
from tondo.app.models.automation.policy.schedules import (
    NotDue,
    ScheduleDecision,
    SkipRun,
    StartRun,
    decide_by_changes,
    decide_by_time,
)
from tondo.app.models.automation.service.external_changes import ExternalChanges
from tondo.app.models.automation.service.order import earlier_schedules
from tondo.app.models.runs import RunRequest, TrainingQuotas, new_run_id
from tondo.app.times import format_time, parse_time
from tondo.features.definitions.joined import with_joined_sources
from tondo.features.definitions.library import resolve
from tondo.features.offline.freshness import last_row_change
from tondo.features.system.clock import Clock
from tondo.training.gallery import Gallery, read_reference

StartJobCallback = Callable[[RunRequest], None]


@dataclass(frozen=True, slots=True)
class TrainingScheduler:
    """Reconciles training schedules, using the ``start`` callback to submit jobs."""

    platform: Platform
    catalog: Catalog
    start: StartJobCallback
    external: ExternalChanges

    def __call__(self) -> bool:
        """Starts the runs that are due; returns whether any started."""
        quotas = TrainingQuotas(self.platform)
        training_schedules = [
            entry for entry in self.catalog.list("Schedule") if entry.resource.spec["family"]
        ]
        return sum(self._try_reconcile(entry, quotas) for entry in training_schedules) > 0

    def _try_reconcile(self, schedule: StoredResource, quotas: TrainingQuotas) -> bool:
        try:
            return self._reconcile(schedule, quotas)
        except TondoError as error:
            status = build_error_status(
                schedule.status, "Training", error, self.platform.clock.now()
            )
            self.catalog.set_status("Schedule", schedule.resource.name, status)
            return False

    def _reconcile(self, schedule: StoredResource, quotas: TrainingQuotas) -> bool:
        spec, now = ScheduleSpec.model_validate(schedule.resource.spec), self.platform.clock.now()
        prefix = f"{schedule.resource.address}: "  # also matches backfill runs
        family_runs = self.catalog.list_by_prefix("Run", f"{spec.family}-")
        runs = [
            run for run in family_runs if str(run.resource.spec.get("why", "")).startswith(prefix)
        ]
        runs.sort(key=lambda run: run.created_at)
        active_run = next(
            (run.resource.name for run in runs if run.status.phase in ACTIVE_PHASES), ""
        )
        scheduled_runs = [
            run for run in runs if run.status.detail.get("by") == schedule.resource.address
        ]
        due_at = next_due_time(schedule, spec, now)
        decision = decide_by_time(spec, due_at, active_run, now)
        is_cron_triggered = not isinstance(decision, NotDue)
        if isinstance(decision, NotDue) and not active_run:
            decision = self._check_changes(spec, scheduled_runs, decision, now)
        earlier = earlier_schedules(self.catalog, schedule.resource.name)
        turn = take_turn(schedule, earlier, decision, due_at, now, is_busy=bool(active_run))
        decision, is_cron_triggered = turn.decision, is_cron_triggered and not turn.awaited
        if isinstance(decision, StartRun):
            check_running_automation(self.catalog, schedule.resource)
        if isinstance(decision, StartRun) and (quota_error := quotas.over(spec.family)):
            decision, is_cron_triggered = NotDue(quota_error), False
        if is_cron_triggered:
            due_at = next(occurrences_after(spec.cron, spec.timezone, now), None)
        is_due = isinstance(decision, StartRun)
        run = self._create_run(schedule, spec, decision.why, now) if is_due else None
        # Store the next due time before starting the job, so that it cannot start twice.
        current_run = run.resource.name if run else active_run
        finished_runs = [
            past_run for past_run in scheduled_runs if past_run.status.phase not in ACTIVE_PHASES
        ]
        status = _build_status(schedule, decision, due_at, current_run, finished_runs, now)
        order = turn.with_decision(decision).detail(now)
        status = replace(status, detail={**status.detail, **order})
        self.catalog.set_status("Schedule", schedule.resource.name, status)
        if run is not None:
            submit_run(self.catalog, self.platform.clock, self.start, run, promote=spec.promote)
            quotas.clear_cache()
        return run is not None

    def _check_changes(
        self, spec: ScheduleSpec, runs: Sequence[StoredResource], cron_wait: NotDue, now: int
    ) -> ScheduleDecision:
        if not (spec.new_data or spec.upstream):
            return cron_wait
        last_started_at = runs[-1].created_at if runs else None
        trained_at = max(
            (run.created_at for run in runs if run_message(run) != LOST_RUN_MESSAGE), default=None
        )
        change_times = self._table_change_times(spec, runs) if spec.new_data else {}
        if change_times is None:
            return NotDue("waiting for the first check of an external table")
        with self.platform.gallery() as gallery:
            for name in spec.upstream:
                if (changed_at := _model_change_time(self.catalog, gallery, name)) is not None:
                    change_times[name] = changed_at
        decision = decide_by_changes(spec, last_started_at, change_times, now, trained_at)
        has_both_reasons = isinstance(decision, NotDue) and spec.cron
        return NotDue(f"{cron_wait.why}; {decision.why}") if has_both_reasons else decision

    def _table_change_times(
        self, spec: ScheduleSpec, runs: Sequence[StoredResource]
    ) -> dict[str, int] | None:
        """Returns when each of the model's input tables last changed, or None if not yet known."""
        family = self.catalog.get("ModelFamily", spec.family).resource
        library, label_sources = self.platform.library(), family.spec.get("label_sources", ())
        plan = resolve(library, str(family.spec["service"]))
        tables = {each.table for each in with_joined_sources([v.view.source for v in plan.views])}
        tables |= {source.table for source in library.sources() if source.name in label_sources}
        tables |= {str(run.status.detail["table"]) for run in runs if "table" in run.status.detail}
        lake, change_times = self.platform.lake(), {}
        for table in sorted(tables & set(lake.tables())):
            if commit_times := [s.at for s in lake.history(table).snapshots if s.kind != "compact"]:
                change_times[table] = max(commit_times)
        sources = [each for each in library.sources() if each.at and each.table in tables]
        for source, time in [(each, self.external.changed_at(each)) for each in sources]:
            if time is None:
                return None
            change_times[str(source.at)] = max(time, change_times.get(str(source.at), time))
            if source.is_hybrid:  # a run's own commit of the boundary is not new data
                commit = last_row_change(lake, source.table)
                change_times[source.table] = commit.at if commit and commit.rows else 0
        return change_times

    def _create_run(
        self, schedule: StoredResource, spec: ScheduleSpec, reason: str, now: int
    ) -> StoredResource:
        name = new_run_id(spec.family)
        run_spec = {
            "model": spec.family,
            "settings": dict(spec.settings),
            "job": job_id_for_run(name),
            "why": f"{schedule.resource.address}: {reason}",
        }
        status = build_run_status(
            PENDING, "the job is starting", now, {"by": schedule.resource.address}
        )
        return save_run(self.catalog, name, run_spec, status)


def submit_run(
    catalog: Catalog, clock: Clock, start: StartJobCallback, run: StoredResource, *, promote: bool
) -> None:
    """Starts the job of a saved automatic run, or marks the run as failed."""
    name, spec = run.resource.name, run.resource.spec
    try:
        catalog.get("ModelFamily", spec["model"])  # it may have been deleted
        request = RunRequest(
            spec["model"],
            {key: str(value) for key, value in spec.get("settings", {}).items()},
            promote=promote,
            run_id=name,
            why=spec["why"],
            by=run.status.detail["by"],
            if_new=True,
        )
        start(request)
    except Exception as error:
        message = f"the training job failed to start: {getattr(error, 'what', error)}"
        status = final_status(run, FAILED, message, clock.now(), **failure_detail(error))
        catalog.set_status("Run", name, status)


def next_due_time(schedule: StoredResource, spec: ScheduleSpec, now: int) -> int | None:
    """Returns the next scheduled time that has not been processed.

    If the schedule was edited, the search starts at ``now``.
    """
    if not spec.cron:
        return None
    next_time = schedule.status.detail.get("next")
    if next_time and schedule.status.observed_generation == schedule.generation:
        return parse_time(next_time)
    return next(occurrences_after(spec.cron, spec.timezone, now), None)


def build_error_status(
    previous_status: Status, activity: str, error: TondoError, now: int
) -> Status:
    """Returns a schedule's status after an error, preserving its run information."""
    old_condition = previous_status.condition(activity)
    new_condition = StatusCondition(
        activity,
        bool(old_condition and old_condition.status),
        "Refused",
        error.what,
        hint=error.hint,
    )
    other_conditions = [
        condition for condition in previous_status.conditions if condition is not old_condition
    ]
    return replace(
        previous_status,
        phase="Refused",
        conditions=(new_condition.with_transition_time(previous_status, now), *other_conditions),
    )


def _build_status(
    schedule: StoredResource,
    decision: ScheduleDecision,
    due_at: int | None,
    active_run: str,
    finished_runs: Sequence[StoredResource],
    now: int,
) -> Status:
    """Builds a schedule's status: its activity, last result and skipped runs."""
    phase = "Training" if active_run else "Waiting"
    last_run = finished_runs[-1] if finished_runs else None
    conditions = [StatusCondition("Training", bool(active_run), phase, decision.why)]
    if last_run is not None:
        has_succeeded = last_run.status.phase in (SUCCEEDED, UNCHANGED)
        text = f"{last_run.resource.name}: {run_message(last_run)}"
        conditions.append(
            StatusCondition("LastRunSucceeded", has_succeeded, last_run.status.phase, text)
        )
    skip_condition = schedule.status.condition("Skipped")
    if isinstance(decision, SkipRun):
        skip_condition = StatusCondition("Skipped", True, "Missed", decision.why, at=now)
    if skip_condition is not None and not isinstance(decision, StartRun):
        conditions.append(skip_condition)
    detail: dict[str, Any] = {
        "next": None if due_at is None else format_time(due_at),
        "run": active_run or None,
        "lastRun": last_run.resource.name if last_run else None,
        "lastResult": last_run.status.phase if last_run else None,
    }
    if last_run is not None and last_run.status.phase in (SUCCEEDED, UNCHANGED):
        is_known = last_run.resource.name == schedule.status.detail.get("lastRun")
        time = schedule.status.detail.get("succeededAt") if is_known else None
        detail["succeededAt"] = time or format_time(last_run.updated_at if is_known else now)
    timestamped_conditions = tuple(
        condition.with_transition_time(schedule.status, now) for condition in conditions
    )
    return Status(schedule.generation, phase, timestamped_conditions, detail)


def _model_change_time(catalog: Catalog, gallery: Gallery, name: str) -> int | None:
    """Returns the timestamp of a family's newest version, or of an alias's last update."""
    family, reference = read_reference(name)
    if isinstance(reference, str):
        times = [move.at for move in gallery.history(family) if move.alias == reference]
        return max(times, default=None)
    versions = without_drafts(catalog, gallery, reversed(gallery.list(family)))
    return next((version.created_at for version in versions), None)
