"""Materializes views, derives tables and calls functions on schedule, and records the outcomes."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Protocol

from tondo.app.catalog.automation_rights import check_running_automation
from tondo.app.catalog.cron import occurrences_after
from tondo.app.catalog.derivations import derived_sources
from tondo.app.catalog.resources import Status, StatusCondition, StoredResource
from tondo.app.catalog.run_phases import FAILED, SUCCEEDED
from tondo.app.catalog.specs import ScheduleSpec
from tondo.app.catalog.store import Catalog
from tondo.app.errors import TondoError, Unavailable
from tondo.app.installation.jobs.outcomes import JobOutcome
from tondo.app.models.automation.policy.order import take_turn
from tondo.app.models.automation.policy.schedules import (
    NotDue,
    ScheduleDecision,
    StartRun,
    decide_by_backlog,
    decide_by_time,
)
from tondo.app.models.automation.service.order import earlier_schedules
from tondo.app.models.automation.service.schedules import build_error_status, next_due_time
from tondo.app.retries import backoff_delay
from tondo.app.times import format_time, parse_time
from tondo.features.definitions.sources import Source
from tondo.features.durations import HOUR, MINUTE
from tondo.features.system.clock import Clock


@dataclass(frozen=True, slots=True)
class RefreshKind:
    """The spec field that names what a schedule refreshes, and the wording of its status."""

    field: str
    activity: str
    busy_reason: str
    success: str


VIEWS = RefreshKind(
    "view",
    "Materializing",
    "another view is being materialized",
    "{} is up to date in the online store",
)
DERIVED_TABLES = RefreshKind(
    "source", "Deriving", "another table is being derived", "{} is up to date in the lake"
)
STEPS = RefreshKind(
    "run", "Running", "its last job has only just ended", "the function has returned"
)


class RefreshRunner(Protocol):
    """Starts and tracks the jobs of one kind of refresh."""

    def start(self, name: str, /, *flags: str) -> bool:
        """Starts refreshing a view or table. Returns False if it must wait for another job."""

    def outcome(self, name: str, /) -> JobOutcome | None:
        """Returns the outcome of the last job, or None if it is still running."""


@dataclass(frozen=True, slots=True)
class RefreshScheduler:
    """Starts scheduled refreshes and updates each schedule's status.

    ``find_backlog`` identifies the data that a view or table lacks; see ``decide_by_backlog``.
    """

    catalog: Catalog
    clock: Clock
    jobs: RefreshRunner
    find_backlog: Callable[[str], str] = lambda name: ""
    kind: RefreshKind = VIEWS

    def __call__(self) -> bool:
        """Starts the jobs that are due, oldest first; returns whether any started."""
        schedules = [
            s for s in self.catalog.list("Schedule") if s.resource.spec.get(self.kind.field)
        ]
        schedules.sort(key=lambda schedule: schedule.status.detail.get("next") or "")
        return sum(map(self._try_reconcile, schedules)) > 0

    def _try_reconcile(self, schedule: StoredResource) -> bool:
        try:
            return self._reconcile(schedule)
        except TondoError as error:
            status = build_error_status(
                schedule.status, self.kind.activity, error, self.clock.now()
            )
            self.catalog.set_status("Schedule", schedule.resource.name, status)
            return False

    def _backlog(self, name: str, decision: ScheduleDecision) -> str:
        try:
            return self.find_backlog(name)
        except Unavailable:
            if isinstance(decision, NotDue):
                raise
            return ""  # a table that cannot be watched must not prevent a run that is due

    def _is_awaited(self, name: str) -> bool:
        """Whether a prediction waits for a table, as it does if a load came after its schedule."""
        schedules = self.catalog.list("Schedule")
        awaited = {each for s in schedules for each in s.status.detail.get("waitsFor", ())}
        stored = self.catalog.find("Source", name) if awaited else None
        source = stored and stored.resource.definition
        sources = derived_sources([source]) if isinstance(source, Source) else ()
        return any(f"Source/{each.name}" in awaited for each in sources)

    def _reconcile(self, schedule: StoredResource) -> bool:
        spec, now = ScheduleSpec.model_validate(schedule.resource.spec), self.clock.now()
        name, activity = spec.view or spec.source or schedule.resource.name, self.kind.activity
        busy_condition = schedule.status.condition(activity)
        was_busy = busy_condition is not None and busy_condition.status
        outcome = self.jobs.outcome(name) if was_busy else None
        is_busy = was_busy and outcome is None
        last_run = last_run_condition(schedule, self.kind.success.format(name), outcome)
        due_at = next_due_time(schedule, spec, now)
        decision = decide_by_time(spec, due_at, f"for {name}" if is_busy else "", now)
        retry_at, retry_count = _next_retry(schedule, outcome, now)
        if isinstance(decision, NotDue) and retry_at is not None and now >= retry_at:
            decision = StartRun("the last job timed out or was interrupted")
        attempt = schedule.status.detail.get("attempt")
        watches_data = spec.new_data or (bool(spec.source) and self._is_awaited(spec.source))
        backlog = self._backlog(name, decision) if watches_data and not is_busy else ""
        backlog = backlog and f"{schedule.generation}-{backlog}"  # an edit may fix a failure
        if isinstance(decision, NotDue) and watches_data and not is_busy:
            decision = decide_by_backlog(
                backlog,
                attempt["backlog"] if attempt else "",
                last_run is not None and not last_run.status,
                parse_time(attempt["at"]) + spec.cool_down if attempt else now,
                now,
            )
        earlier = earlier_schedules(self.catalog, schedule.resource.name)
        turn = take_turn(
            schedule, earlier, decision, due_at, now, is_busy=is_busy, will_retry=bool(retry_at)
        )
        if isinstance(decision := turn.decision, StartRun):
            check_running_automation(self.catalog, schedule.resource)
        flags = [format_time(turn.due or now)] if spec.run else ["--skip-check"] * spec.skip_check
        if isinstance(decision, StartRun) and not self.jobs.start(name, *flags):
            decision = NotDue(self.kind.busy_reason)
        if isinstance(decision, StartRun):
            attempt = {"backlog": backlog, "at": format_time(now)}
        if spec.cron and not isinstance(decision, NotDue):
            due_at = next(occurrences_after(spec.cron, spec.timezone, now), None)
        is_busy = is_busy or isinstance(decision, StartRun)
        phase = activity if is_busy else "Waiting"
        conditions = [
            StatusCondition(activity, is_busy, phase, decision.why),
            *([last_run] if last_run else []),
        ]
        detail: dict[str, Any] = {
            "next": due_at and format_time(due_at),
            "lastResult": last_run and last_run.reason,
            **turn.with_decision(decision).detail(now),
        }
        if outcome and not outcome.failure:
            detail["succeededAt"] = format_time(now)
        elif time := schedule.status.detail.get("succeededAt"):
            detail["succeededAt"] = time
        if watches_data and attempt:
            detail["attempt"] = attempt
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


def last_run_condition(
    schedule: StoredResource, success_text: str, outcome: JobOutcome | None
) -> StatusCondition | None:
    """Builds the status condition for the last job. Pass ``outcome`` if the job just finished."""
    if outcome is None:
        return schedule.status.condition("LastRunSucceeded")
    failure = outcome.failure
    reason, text = (FAILED, failure) if failure else (SUCCEEDED, success_text)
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
