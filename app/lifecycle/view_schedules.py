"""Materializes views at the times of their schedules, and records how that went."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Protocol

from tondo.app.control.catalog import Catalog
from tondo.app.control.cron import times_after
from tondo.app.control.resources import Condition, Status, Stored
from tondo.app.control.retries import backoff, is_timeout
from tondo.app.control.runs import FAILED, SUCCEEDED
from tondo.app.control.schedules import Begin, Wait, decide_by_time
from tondo.app.control.specs import ScheduleSpec
from tondo.app.errors import TondoError
from tondo.app.lifecycle.schedules import due_time, refused
from tondo.app.times import read_moment, written
from tondo.features.clock import Clock
from tondo.features.durations import HOUR, MINUTE

_BUSY = "Materializing"


class Materializations(Protocol):
    """The jobs that materialize views."""

    def start(self, view: str) -> bool:
        """Starts the job for a view; returns False if it has to wait for another."""

    def failure(self, view: str) -> str | None:
        """Why the last job for a view failed; "" if it succeeded, None if it has not ended."""


@dataclass(frozen=True, slots=True)
class ViewSchedules:
    """Looks after the schedules of views at each call."""

    catalog: Catalog
    clock: Clock
    jobs: Materializations

    def __call__(self) -> bool:
        """Starts the jobs that are due, the oldest first; returns whether there was one."""
        schedules = [s for s in self.catalog.list("Schedule") if s.resource.spec.get("view")]
        schedules.sort(key=lambda schedule: schedule.status.detail.get("next") or "")
        return sum(map(self._try, schedules)) > 0

    def _try(self, schedule: Stored) -> bool:
        try:
            return self._look(schedule)
        except TondoError as error:
            status = refused(schedule.status, _BUSY, error, self.clock.now())
            self.catalog.set_status("Schedule", schedule.resource.name, status)
            return False

    def _look(self, schedule: Stored) -> bool:
        spec, now = ScheduleSpec.model_validate(schedule.resource.spec), self.clock.now()
        is_busy, last = self._progress(schedule, spec.view)
        due = due_time(schedule, spec, now)
        decision = decide_by_time(spec, due, f"for {spec.view}" if is_busy else "", now)
        retry, retries = _retry(schedule, last, is_busy, now)
        if isinstance(decision, Wait) and retry is not None and now >= retry:
            decision = Begin("the last job timed out or was interrupted")
        if isinstance(decision, Begin) and not self.jobs.start(spec.view):
            decision = Wait("another view is being materialized")
        if not isinstance(decision, Wait):
            due = next(times_after(spec.cron, spec.timezone, now), None)
        is_busy = is_busy or isinstance(decision, Begin)
        phase = _BUSY if is_busy else "Waiting"
        conditions = [Condition(_BUSY, is_busy, phase, decision.why), *([last] if last else [])]
        detail: dict[str, Any] = {"next": due and written(due), "lastResult": last and last.reason}
        if retries:
            detail |= {
                "retry": None if is_busy or retry is None else written(retry),
                "retries": retries,
            }
        dated = tuple(condition.since(schedule.status, now) for condition in conditions)
        status = Status(schedule.generation, phase, dated, detail)
        self.catalog.set_status("Schedule", schedule.resource.name, status)
        return isinstance(decision, Begin)

    def _progress(self, schedule: Stored, view: str) -> tuple[bool, Condition | None]:
        """Whether the schedule's job is running, and how the last one ended."""
        busy = schedule.status.condition(_BUSY)
        was_busy = busy is not None and busy.status
        failure = self.jobs.failure(view) if was_busy else None
        if failure is None:
            return was_busy, schedule.status.condition("LastRunSucceeded")
        reason, text = (FAILED, failure) if failure else (SUCCEEDED, f"{view} is up to date online")
        return False, Condition("LastRunSucceeded", not failure, reason, text)


def _retry(
    schedule: Stored, last: Condition | None, is_busy: bool, now: int
) -> tuple[int | None, int]:
    """When to repeat a job that timed out (UTC µs), and how many in a row have."""
    if last is None or last.status or not is_timeout(last.message):
        return None, 0
    detail = schedule.status.detail
    retries = int(detail.get("retries", 0))
    if is_busy:
        return None, retries
    if detail.get("retry"):
        return read_moment(detail["retry"]), retries
    return now + backoff(retries, MINUTE, HOUR), retries + 1
