"""Materializes views on schedule and records the outcomes."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Protocol

from tondo.app.automation.policy.schedules import NotDue, StartRun, decide_by_time
from tondo.app.automation.service.schedules import build_error_status, next_due_time
from tondo.app.catalog.cron import occurrences_after
from tondo.app.catalog.resources import Status, StatusCondition, StoredResource
from tondo.app.catalog.run_status import FAILED, SUCCEEDED
from tondo.app.catalog.specs import ScheduleSpec
from tondo.app.catalog.store import Catalog
from tondo.app.errors import TondoError
from tondo.app.installation.jobs.outcomes import JobOutcome
from tondo.app.retries import backoff_delay
from tondo.app.times import format_time, parse_time
from tondo.features.durations import HOUR, MINUTE
from tondo.features.system.clock import Clock

_MATERIALIZING = "Materializing"


class MaterializationRunner(Protocol):
    """Starts and tracks materialization jobs."""

    def start(self, view: str) -> bool:
        """Starts materializing a view. Returns False if it must wait for another job."""

    def outcome(self, view: str) -> JobOutcome | None:
        """Returns the outcome of a view's last job, or None if it is still running."""


@dataclass(frozen=True, slots=True)
class ViewScheduler:
    """Starts scheduled materialization jobs and updates each schedule's status."""

    catalog: Catalog
    clock: Clock
    jobs: MaterializationRunner

    def __call__(self) -> bool:
        """Starts the jobs that are due, oldest first; returns whether any started."""
        schedules = [s for s in self.catalog.list("Schedule") if s.resource.spec.get("view")]
        schedules.sort(key=lambda schedule: schedule.status.detail.get("next") or "")
        return sum(map(self._try_reconcile, schedules)) > 0

    def _try_reconcile(self, schedule: StoredResource) -> bool:
        try:
            return self._reconcile(schedule)
        except TondoError as error:
            status = build_error_status(schedule.status, _MATERIALIZING, error, self.clock.now())
            self.catalog.set_status("Schedule", schedule.resource.name, status)
            return False

    def _reconcile(self, schedule: StoredResource) -> bool:
        spec, now = ScheduleSpec.model_validate(schedule.resource.spec), self.clock.now()
        busy_condition = schedule.status.condition(_MATERIALIZING)
        was_busy = busy_condition is not None and busy_condition.status
        outcome = self.jobs.outcome(spec.view) if was_busy else None
        is_busy, last_run_condition = (
            was_busy and outcome is None,
            _last_run_condition(schedule, spec.view, outcome),
        )
        due_at = next_due_time(schedule, spec, now)
        decision = decide_by_time(spec, due_at, f"for {spec.view}" if is_busy else "", now)
        retry_at, retry_count = _next_retry(schedule, outcome, now)
        if isinstance(decision, NotDue) and retry_at is not None and now >= retry_at:
            decision = StartRun("the last job timed out or was interrupted")
        if isinstance(decision, StartRun) and not self.jobs.start(spec.view):
            decision = NotDue("another view is being materialized")
        if not isinstance(decision, NotDue):
            due_at = next(occurrences_after(spec.cron, spec.timezone, now), None)
        is_busy = is_busy or isinstance(decision, StartRun)
        phase = _MATERIALIZING if is_busy else "Waiting"
        conditions = [
            StatusCondition(_MATERIALIZING, is_busy, phase, decision.why),
            *([last_run_condition] if last_run_condition else []),
        ]
        detail: dict[str, Any] = {
            "next": due_at and format_time(due_at),
            "lastResult": last_run_condition and last_run_condition.reason,
        }
        if retry_count:
            detail |= {
                "retry": None if is_busy or retry_at is None else format_time(retry_at),
                "retries": retry_count,
            }
        timestamped_conditions = tuple(
            condition.with_transition_time(schedule.status, now) for condition in conditions
        )
        status = Status(schedule.generation, phase, timestamped_conditions, detail)
        self.catalog.set_status("Schedule", schedule.resource.name, status)
        return isinstance(decision, StartRun)


def _last_run_condition(
    schedule: StoredResource, view: str, outcome: JobOutcome | None
) -> StatusCondition | None:
    """Builds the status condition for the last job. Pass ``outcome`` if the job just finished."""
    if outcome is None:
        return schedule.status.condition("LastRunSucceeded")
    failure = outcome.failure
    reason, text = (
        (FAILED, failure) if failure else (SUCCEEDED, f"{view} is up to date in the online store")
    )
    return StatusCondition("LastRunSucceeded", not failure, reason, text)


def _next_retry(
    schedule: StoredResource, outcome: JobOutcome | None, now: int
) -> tuple[int | None, int]:
    """Returns the next retry time (UTC µs) and the number of consecutive transient failures."""
    detail = schedule.status.detail
    retry_count = int(detail.get("retries", 0))
    if outcome is None:
        return parse_time(detail["retry"]) if detail.get("retry") else None, retry_count
    return (
        (now + backoff_delay(retry_count, MINUTE, HOUR), retry_count + 1)
        if outcome.transient
        else (None, 0)
    )
