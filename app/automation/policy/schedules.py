"""Decides when a schedule trains its model, and gives the reason: pure functions."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from tondo.app.catalog.cron import latest_time
from tondo.app.catalog.specs import ScheduleSpec
from tondo.app.times import written
from tondo.features.durations import MINUTE

LATE = 10 * MINUTE
"""A run that begins this long after its time has missed it."""


@dataclass(frozen=True, slots=True)
class Begin:
    """Begin a run now."""

    why: str


@dataclass(frozen=True, slots=True)
class Skip:
    """Leave out a time that was missed."""

    why: str


@dataclass(frozen=True, slots=True)
class Wait:
    """Do nothing yet."""

    why: str


Decision = Begin | Skip | Wait


def decide_by_time(spec: ScheduleSpec, due: int | None, running: str, now: int) -> Decision:
    """Decides on the next time of the schedule's cron expression, ``due`` (UTC µs).

    ``running`` is the schedule's run that has not ended: there is never a second one beside it.
    """
    if running:
        return Wait(f"run {running} has not ended")
    if due is None:
        return Wait("it has no fixed times")
    if now < due:
        return Wait(f"the next time is {written(due)}")
    last = latest_time(spec.cron, spec.timezone, due, now)
    if now - last < LATE:
        return Begin(f"it was due at {written(last)}")
    missed = f"the time {written(last)} was missed"
    if spec.missed == "skip":
        return Skip(f"{missed}; the schedule skips such times")
    return Begin(f"{missed}, so it runs now")


def decide_by_changes(
    spec: ScheduleSpec,
    began: int | None,
    changes: Mapping[str, int],
    now: int,
    learned: int | None = None,
) -> Decision:
    """Decides on changes since the schedule's last run began; times are UTC µs.

    ``changes`` says when each table or model that the schedule watches last changed, ``learned``
    when the last run began that was not killed.
    """
    if began is None:
        return Begin("it has not trained yet")
    fresh = [name for name, at in changes.items() if learned is None or at > learned]
    if not fresh:
        return Wait("nothing has changed since the last run")
    if now < began + spec.cool_down:
        return Wait(f"cooling down until {written(began + spec.cool_down)}")
    return Begin(f"{', '.join(fresh)} changed")
