"""Starts scheduled training runs and updates each schedule's status."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from tondo.app.automation.policy.schedules import (
    Decision,
    Skip,
    StartRun,
    Wait,
    decide_by_changes,
    decide_by_time,
)
from tondo.app.catalog.cron import times_after
from tondo.app.catalog.resources import Condition, Status, StoredResource
from tondo.app.catalog.run_status import (
    ACTIVE_PHASES,
    FAILED,
    LOST_RUN_MESSAGE,
    PENDING,
    SUCCEEDED,
    UNCHANGED,
    failure_detail,
    final_status,
    run_message,
    run_status,
    save_run,
)
from tondo.app.catalog.specs import ScheduleSpec
from tondo.app.catalog.store import Catalog
from tondo.app.errors import TondoError
from tondo.app.installation.compose import Platform
from tondo.app.runs.service.model_files import project_of
from tondo.app.runs.service.request import RunRequest, job_of, new_run_id
from tondo.app.runs.service.training_quota import TrainingQuotas
from tondo.app.times import format_time, parse_time
from tondo.features.definitions.library import resolve
from tondo.training.gallery import Gallery, read_reference

StartJobCallback = Callable[[RunRequest], None]
_log = logging.getLogger("tondo.control")


@dataclass(frozen=True, slots=True)
class TrainingScheduler:
    """Reconciles training schedules, using the ``start`` callback to submit jobs."""

    platform: Platform
    catalog: Catalog
    start: StartJobCallback

    def __call__(self) -> bool:
        """Starts the runs that are due; returns whether any started."""
        quotas = TrainingQuotas(self.platform)
        training = [each for each in self.catalog.list("Schedule") if each.resource.spec["family"]]
        return sum(self._try_reconcile(each, quotas) for each in training) > 0

    def _try_reconcile(self, schedule: StoredResource, quotas: TrainingQuotas) -> bool:
        try:
            return self._reconcile(schedule, quotas)
        except TondoError as error:
            status = error_status(schedule.status, "Training", error, self.platform.clock.now())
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
        running = next((run.resource.name for run in runs if run.status.phase in ACTIVE_PHASES), "")
        scheduled_runs = [
            run for run in runs if run.status.detail.get("by") == schedule.resource.address
        ]
        due = due_time(schedule, spec, now)
        decision = decide_by_time(spec, due, running, now)
        is_timed = not isinstance(decision, Wait)
        if isinstance(decision, Wait) and not running:
            decision = self._check_changes(spec, scheduled_runs, decision, now)
        if isinstance(decision, StartRun) and (quota_error := quotas.over(spec.family)):
            decision, is_timed = Wait(quota_error), False
        if is_timed:
            due = next(times_after(spec.cron, spec.timezone, now), None)
        is_due = isinstance(decision, StartRun)
        run = self._create_run(schedule, spec, decision.why, now) if is_due else None
        # Store the next due time before starting the job, so that it cannot start twice.
        current = run.resource.name if run else running
        finished = [each for each in scheduled_runs if each.status.phase not in ACTIVE_PHASES]
        status = _build_status(schedule, decision, due, current, finished, now)
        self.catalog.set_status("Schedule", schedule.resource.name, status)
        if run is not None:
            self._start(schedule, spec, run)
            quotas.renew()
        return run is not None

    def _check_changes(
        self, spec: ScheduleSpec, runs: Sequence[StoredResource], cron_wait: Wait, now: int
    ) -> Decision:
        if not (spec.new_data or spec.upstream):
            return cron_wait
        last_started = runs[-1].created_at if runs else None
        trained_at = max(
            (r.created_at for r in runs if run_message(r) != LOST_RUN_MESSAGE), default=None
        )
        changes = self._table_change_times(spec, runs) if spec.new_data else {}
        with self.platform.gallery() as gallery:
            for name in spec.upstream:
                if (at := _changed_at(gallery, name)) is not None:
                    changes[name] = at
        decision = decide_by_changes(spec, last_started, changes, now, trained_at)
        has_both_reasons = isinstance(decision, Wait) and spec.cron
        return Wait(f"{cron_wait.why}; {decision.why}") if has_both_reasons else decision

    def _table_change_times(
        self, spec: ScheduleSpec, runs: Sequence[StoredResource]
    ) -> dict[str, int]:
        """Returns when each of the model's input tables last changed."""
        family = self.catalog.get("ModelFamily", spec.family).resource
        plan = resolve(self.platform.library(), str(family.spec["service"]))
        tables = {view.view.source.table for view in plan.views}
        tables |= {str(run.status.detail["table"]) for run in runs if "table" in run.status.detail}
        lake, changes = self.platform.lake(), {}
        for table in sorted(tables & set(lake.tables())):
            if times := [s.at for s in lake.history(table).snapshots if s.kind != "compact"]:
                changes[table] = max(times)
        return changes

    def _create_run(
        self, schedule: StoredResource, spec: ScheduleSpec, reason: str, now: int
    ) -> StoredResource:
        name = new_run_id(spec.family)
        run_spec = {
            "model": spec.family,
            "settings": dict(spec.settings),
            "job": job_of(name),
            "why": f"{schedule.resource.address}: {reason}",
        }
        status = run_status(PENDING, "the job is starting", now, {"by": schedule.resource.address})
        return save_run(self.catalog, name, run_spec, status)

    def _start(self, schedule: StoredResource, spec: ScheduleSpec, run: StoredResource) -> None:
        name = run.resource.name
        try:
            origin = self.catalog.get("ModelFamily", spec.family).resource.origin
            request = RunRequest(
                spec.family,
                {key: str(value) for key, value in spec.settings.items()},
                project=project_of(Path(origin)) if origin else None,  # None for uploaded code
                promote=spec.promote,
                run_id=name,
                why=run.resource.spec["why"],
                by=schedule.resource.address,
                if_new=True,
            )
            self.start(request)
        except Exception as error:
            what = f"the training job failed to start: {getattr(error, 'what', error)}"
            status = final_status(
                run, FAILED, what, self.platform.clock.now(), **failure_detail(error)
            )
            self.catalog.set_status("Run", name, status)


def due_time(schedule: StoredResource, spec: ScheduleSpec, now: int) -> int | None:
    """Returns the next scheduled time that has not been processed.

    If the schedule was edited, the search starts at ``now``.
    """
    if not spec.cron:
        return None
    time = schedule.status.detail.get("next")
    if time and schedule.status.observed_generation == schedule.generation:
        return parse_time(time)
    return next(times_after(spec.cron, spec.timezone, now), None)


def error_status(before: Status, activity: str, error: TondoError, now: int) -> Status:
    """Returns a schedule's status after an error, preserving its run information."""
    old = before.condition(activity)
    new = Condition(activity, bool(old and old.status), "Refused", error.what, hint=error.hint)
    others = [condition for condition in before.conditions if condition is not old]
    return replace(before, phase="Refused", conditions=(new.since(before, now), *others))


def _build_status(
    schedule: StoredResource,
    decision: Decision,
    due: int | None,
    running: str,
    finished: Sequence[StoredResource],
    now: int,
) -> Status:
    """Builds a schedule's status: its activity, last result and skipped runs."""
    phase = "Training" if running else "Waiting"
    last_run = finished[-1] if finished else None
    conditions = [Condition("Training", bool(running), phase, decision.why)]
    if last_run is not None:
        has_succeeded = last_run.status.phase in (SUCCEEDED, UNCHANGED)
        text = f"{last_run.resource.name}: {run_message(last_run)}"
        conditions.append(Condition("LastRunSucceeded", has_succeeded, last_run.status.phase, text))
    missed = schedule.status.condition("Skipped")
    if isinstance(decision, Skip):
        missed = Condition("Skipped", True, "Missed", decision.why, at=now)
    if missed is not None and not isinstance(decision, StartRun):
        conditions.append(missed)
    detail: dict[str, Any] = {
        "next": None if due is None else format_time(due),
        "run": running or None,
        "lastRun": last_run.resource.name if last_run else None,
        "lastResult": last_run.status.phase if last_run else None,
    }
    timestamped = tuple(condition.since(schedule.status, now) for condition in conditions)
    return Status(schedule.generation, phase, timestamped, detail)


def _changed_at(gallery: Gallery, name: str) -> int | None:
    """Returns the timestamp of a family's newest version, or of an alias's last update."""
    family, reference = read_reference(name)
    if isinstance(reference, str):
        times = [move.at for move in gallery.history(family) if move.alias == reference]
    else:
        times = [version.created_at for version in gallery.list(family)]
    return max(times, default=None)
