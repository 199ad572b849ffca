"""Pure functions that decide when and why a schedule trains its model."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from tondo.app.catalog.cron import latest_time
from tondo.app.catalog.specs import ScheduleSpec
from tondo.app.times import format_time
from tondo.features.durations import MINUTE

MISSED_AFTER = 10 * MINUTE
"""The delay after which a scheduled run counts as missed."""


@dataclass(frozen=True, slots=True)
class StartRun:
    """The decision to start a run now."""

    why: str


@dataclass(frozen=True, slots=True)
class Skip:
    """The decision to skip a missed run."""

    why: str


@dataclass(frozen=True, slots=True)
class Wait:
    """The decision to take no action yet."""

    why: str


Decision = StartRun | Skip | Wait


def decide_by_time(spec: ScheduleSpec, due: int | None, running: str, now: int) -> Decision:
    """Decides whether to start the run scheduled for ``due`` (UTC µs).

    ``running`` is the ID of the schedule's active run, if any. A schedule's runs never overlap.
    """
    if running:
        return Wait(f"run {running} has not finished")
    if due is None:
        return Wait("no cron expression is set")
    if now < due:
        return Wait(f"the next run is at {format_time(due)}")
    last_due = latest_time(spec.cron, spec.timezone, due, now)
    if now - last_due < MISSED_AFTER:
        return StartRun(f"a run was due at {format_time(last_due)}")
    missed = f"the run at {format_time(last_due)} was missed"
    if spec.missed == "skip":
        return Skip(f"{missed}; the schedule skips missed runs")
    return StartRun(f"{missed}; starting a catch-up run")


def decide_by_changes(
    spec: ScheduleSpec,
    last_started: int | None,
    changes: Mapping[str, int],
    now: int,
    last_trained: int | None = None,
) -> Decision:
    """Decides whether input changes should trigger a run. Timestamps are UTC µs.

    ``changes`` maps watched tables and models to change times. ``last_started`` is the start of the
    latest run, and ``last_trained`` is the start of the latest run that was not killed.
    """
    if last_started is None:
        return StartRun("the schedule has never run")
    changed_inputs = [
        name for name, at in changes.items() if last_trained is None or at > last_trained
    ]
    if not changed_inputs:
        return Wait("nothing has changed since the last run")
    if now < last_started + spec.cool_down:
        return Wait(f"cooling down until {format_time(last_started + spec.cool_down)}")
    return StartRun(f"{', '.join(changed_inputs)} changed")
