"""Starts scheduled predictions once their inputs are complete, and records the outcomes.

A schedule's ``next`` is its oldest period that has not been scored. It moves only when a job has
succeeded, so that no failure or downtime loses a period.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import islice, takewhile
from typing import Any

from tondo.app.catalog.automation_rights import check_running_automation
from tondo.app.catalog.cron import MISSED_RUN_THRESHOLD, latest_occurrence, occurrences_after
from tondo.app.catalog.resources import Resource, Status, StatusCondition, StoredResource
from tondo.app.catalog.specs import ScheduleSpec
from tondo.app.catalog.store import Catalog
from tondo.app.check_failures import Unknown
from tondo.app.errors import TondoError, Unavailable
from tondo.app.models.automation.policy.order import (
    Awaited,
    Turn,
    unfinished,
    visible_names,
    waiting,
)
from tondo.app.models.automation.policy.schedules import NotDue, StartRun
from tondo.app.models.automation.service.order import earlier_schedules
from tondo.app.models.automation.service.refresh_schedules import RefreshRunner, last_run_condition
from tondo.app.models.automation.service.schedules import build_error_status
from tondo.app.models.batch import LateInput
from tondo.app.monitoring.alerts import NO_RESULT_YET, BackgroundCheck, CheckTiming, refresh
from tondo.app.retries import backoff_delay
from tondo.app.times import format_time, parse_time
from tondo.features.durations import HOUR, MINUTE, SECOND
from tondo.features.system.clock import Clock

_ACTIVITY = "Predicting"
_MAX_PERIODS = 100
"""The most periods that one job scores."""
_TIMING = CheckTiming(shortest=10 * SECOND, longest=10 * MINUTE, timeout=10 * MINUTE)
LateInputs = Mapping[int, Sequence[LateInput]]


@dataclass(frozen=True, slots=True)
class PredictionScheduler:
    """Reconciles the schedules that predict. A job gets a schedule and a range of its times.

    ``find_late_inputs`` reads the lake, so it runs beside the control loop, which waits for it for
    at most ``wait`` µs.
    """

    catalog: Catalog
    clock: Clock
    jobs: RefreshRunner
    find_late_inputs: Callable[[Resource, Sequence[int]], LateInputs]
    wait: int = 0
    _checks: dict[str, tuple[object, BackgroundCheck[LateInputs]]] = field(default_factory=dict)

    def __call__(self) -> bool:
        """Starts the jobs that are due, oldest first; returns whether any started."""
        schedules = [s for s in self.catalog.list("Schedule") if s.resource.spec.get("predict")]
        schedules.sort(key=lambda schedule: schedule.status.detail.get("next") or "")
        return sum(map(self._reconcile, schedules)) > 0

    def _reconcile(self, schedule: StoredResource) -> bool:
        now, has_started = self.clock.now(), False
        try:
            schedule = self._with_outcome(schedule, now)
            turn, next_at = self._decide(schedule, now)
            status, has_started = _build_status(schedule, turn, next_at, now), _starts(turn)
        except TondoError as error:
            status = build_error_status(schedule.status, _ACTIVITY, error, now)
        self.catalog.set_status("Schedule", schedule.resource.name, status)
        return has_started

    def _with_outcome(self, schedule: StoredResource, now: int) -> StoredResource:
        """Records the end of a job, and the first period of a new or edited schedule."""
        spec, status = ScheduleSpec.model_validate(schedule.resource.spec), schedule.status
        detail, conditions = dict(status.detail), status.conditions
        after = parse_time(detail["next"]) - 1 if detail.get("next") else schedule.created_at
        if status.observed_generation != schedule.generation:  # the edit may fix a failure
            detail.pop("retry", None)
        if detail.get("scoring") and (outcome := self.jobs.outcome(schedule.resource.name)):
            last_time = detail.pop("scoring")
            last_run = last_run_condition(schedule, f"scored until {last_time}", outcome)
            timed = [last_run.with_transition_time(status, now)] if last_run else []
            conditions = (*conditions[:1], *timed)
            if outcome.failure:
                count = int(detail.get("retries", 0))
                retry_at = now + backoff_delay(count, MINUTE, HOUR)
                detail |= {"retry": format_time(retry_at), "retries": count + 1}
            else:
                after, detail["succeededAt"] = parse_time(last_time), format_time(now)
                detail |= {"retry": None, "retries": None}
        detail["next"] = format_time(next(occurrences_after(spec.cron, spec.timezone, after)))
        return replace(schedule, status=replace(status, conditions=conditions, detail=detail))

    def _decide(self, schedule: StoredResource, now: int) -> tuple[Turn, int]:
        """Returns the turn, whose ``due`` is a started job's last time, and the next period."""
        spec, detail = ScheduleSpec.model_validate(schedule.resource.spec), schedule.status.detail
        earlier, next_at = (
            earlier_schedules(self.catalog, schedule.resource.name),
            parse_time(detail["next"]),
        )
        turn = partial(Turn, after=visible_names(schedule, earlier), previous=detail)
        if detail.get("scoring"):
            return turn(NotDue(f"scoring until {detail['scoring']}")), next_at
        if spec.missed == "skip" and next_at <= now:
            latest = latest_occurrence(spec.cron, spec.timezone, next_at, now)
            was_attempted = latest == next_at and (detail.get("waitsFor") or detail.get("retry"))
            is_missed = now - latest >= MISSED_RUN_THRESHOLD and not was_attempted
            next_at = next(occurrences_after(spec.cron, spec.timezone, latest - 1 + is_missed))
        if now < next_at:
            return turn(NotDue(f"the next run is at {format_time(next_at)}")), next_at
        if detail.get("retry") and now < parse_time(detail["retry"]):
            return turn(NotDue(f"the next attempt is at {detail['retry']}")), next_at
        check_running_automation(self.catalog, schedule.resource)
        times = occurrences_after(spec.cron, spec.timezone, next_at - 1)
        due_times = [*islice(takewhile(lambda time: time <= now, times), _MAX_PERIODS)]

        def awaited(time: int) -> list[Awaited]:
            if spec.has_waited_enough(time, now):
                return []
            return [*unfinished(schedule, earlier, time)] or self._late(schedule, due_times, time)

        ready = [*takewhile(lambda time: not awaited(time), due_times)]
        if not ready:
            return turn(waiting(blockers := awaited(next_at)), awaited=blockers), next_at
        span = f"{format_time(ready[0])}/{format_time(ready[-1] + SECOND)}"
        if not self.jobs.start(schedule.resource.name, span):
            return turn(NotDue("other predictions are running")), next_at
        self._checks.pop(schedule.resource.name, None)
        return turn(StartRun(f"a run was due at {format_time(ready[-1])}"), due=ready[-1]), next_at

    def _late(self, schedule: StoredResource, due_times: Sequence[int], time: int) -> list[Awaited]:
        name, key = schedule.resource.name, (schedule.generation, *due_times)
        if name not in self._checks or self._checks[name][0] != key:
            find = partial(self.find_late_inputs, schedule.resource, due_times)
            self._checks[name] = key, BackgroundCheck(find, self.clock, _TIMING)
        refresh(check := self._checks[name][1], wait=self.wait)
        if not isinstance(check.result, Unknown):
            return [Awaited(f"Source/{e.source}", e.reason, e.hint) for e in check.result[time]]
        if check.result.why != NO_RESULT_YET:
            raise Unavailable(check.result.why, "Correct that. The run then starts by itself.")
        return [Awaited("its sources", "are being checked")]


def _starts(turn: Turn) -> bool:
    return isinstance(turn.decision, StartRun)


def _build_status(schedule: StoredResource, turn: Turn, next_at: int, now: int) -> Status:
    old = schedule.status
    scoring = format_time(turn.due) if turn.due else old.detail.get("scoring")
    phase, last_run = _ACTIVITY if scoring else "Waiting", old.condition("LastRunSucceeded")
    conditions = [StatusCondition(_ACTIVITY, bool(scoring), phase, turn.decision.why), last_run]
    optional = {name: old.detail.get(name) for name in ("retry", "retries", "succeededAt")}
    detail: dict[str, Any] = {
        "next": format_time(next_at),
        "lastResult": last_run and last_run.reason,
        **{name: value for name, value in {**optional, "scoring": scoring}.items() if value},
        **replace(turn, due=None).detail(now),
    }
    timed = tuple(each.with_transition_time(old, now) for each in conditions if each)
    return Status(schedule.generation, phase, timed, detail)
