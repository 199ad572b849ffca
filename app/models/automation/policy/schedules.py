"""Pure functions that decide when and why a schedule runs."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from tondo.app.catalog.cron import MISSED_RUN_THRESHOLD, latest_occurrence
from tondo.app.catalog.specs import ScheduleSpec
from tondo.app.times import format_time


@dataclass(frozen=True, slots=True)
class StartRun:
    """The decision to start a run now."""

    why: str


@dataclass(frozen=True, slots=True)
class SkipRun:
    """The decision to skip a missed run."""

    why: str


@dataclass(frozen=True, slots=True)
class NotDue:
    """The decision to take no action yet."""

    why: str


ScheduleDecision = StartRun | SkipRun | NotDue


def decide_by_time(
    spec: ScheduleSpec, due_at: int | None, active_run: str, now: int
) -> ScheduleDecision:
    """Decides whether to start the run scheduled for ``due_at`` (UTC µs).

    ``active_run`` is the ID of the schedule's active run, if any. A schedule's runs never overlap.
    """
    if active_run:
        return NotDue(f"run {active_run} has not finished")
    if due_at is None:
        return NotDue("no cron expression is set")
    if now < due_at:
        return NotDue(f"the next run is at {format_time(due_at)}")
    last_due_at = latest_occurrence(spec.cron, spec.timezone, due_at, now)
    if now - last_due_at < MISSED_RUN_THRESHOLD:
        return StartRun(f"a run was due at {format_time(last_due_at)}")
    missed_reason = f"the run at {format_time(last_due_at)} was missed"
    if spec.missed == "skip":
        return SkipRun(f"{missed_reason}; the schedule skips missed runs")
    return StartRun(f"{missed_reason}; starting a catch-up run")


def decide_by_changes(
    spec: ScheduleSpec,
    last_started_at: int | None,
    change_times: Mapping[str, int],
    now: int,
    last_trained_at: int | None = None,
) -> ScheduleDecision:
    """Decides whether input changes should trigger a run. Timestamps are UTC µs.

    ``change_times`` maps watched tables and models to change times. ``last_started_at`` is the
    start of the latest run, and ``last_trained_at`` is the start of the latest run that was not
    killed.
    """
    if last_started_at is None:
        return StartRun("the schedule has never run")
    changed_inputs = [
        name
        for name, changed_at in change_times.items()
        if last_trained_at is None or changed_at > last_trained_at
    ]
    if not changed_inputs:
        return NotDue("nothing has changed since the last run")
    if now < last_started_at + spec.cool_down:
        return NotDue(f"cooling down until {format_time(last_started_at + spec.cool_down)}")
    return StartRun(f"{', '.join(changed_inputs)} changed")


def decide_by_backlog(
    backlog: str, attempted_backlog: str, has_failed: bool, cool_down_end: int, now: int
) -> ScheduleDecision:
    """Decides whether new data should refresh a view or a derived table.

    A backlog identifies the unprocessed data and definitions, and is empty if there are none. One
    that failed is not attempted again, because the same code and rows would fail again.
    """
    if backlog == attempted_backlog or not (backlog or has_failed):
        return NotDue("nothing has changed since the last run")
    if now < cool_down_end:
        return NotDue(f"cooling down until {format_time(cool_down_end)}")
    return StartRun("the data or the definition changed" if backlog else "the failure was fixed")
