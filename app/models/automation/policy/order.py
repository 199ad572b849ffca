"""Pure functions that make a schedule's run wait for those that come before it.

A schedule's status has ``due``, the time of its oldest unfinished run. A run waits for every
earlier schedule that has one which is not later than its own. Times are in UTC µs.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from tondo.app.catalog.cron import latest_occurrence
from tondo.app.catalog.resources import StoredResource
from tondo.app.catalog.specs import ScheduleSpec
from tondo.app.models.automation.policy.schedules import (
    NotDue,
    ScheduleDecision,
    SkipRun,
    StartRun,
)
from tondo.app.times import format_time, parse_time

_HIDDEN = "a schedule of another project"


class Awaited(NamedTuple):
    """A schedule or source that blocks a run, with the reason and a hint."""

    address: str
    reason: str
    hint: str = ""


@dataclass(frozen=True, slots=True)
class Turn:
    """A decision that respects the order, and what the schedule's status must remember of it."""

    decision: ScheduleDecision
    after: Sequence[str] = ()
    due: int | None = None
    awaited: Sequence[Awaited] = ()
    previous: Mapping[str, Any] = field(default_factory=dict)

    def with_decision(self, decision: ScheduleDecision) -> Turn:
        """Returns the turn with the final decision, which quotas and other jobs can change."""
        return replace(self, decision=decision)

    def detail(self, now: int) -> dict[str, Any]:
        """Returns the fields for the status."""
        started = format_time(now) if isinstance(self.decision, StartRun) else None
        fields = {
            "after": [*self.after],
            "due": self.due and format_time(self.due),
            "startedAt": started or self.previous.get("startedAt"),
            "waitsFor": [*dict.fromkeys(each.address for each in self.awaited)],
        }
        if self.awaited:
            fields["waitingSince"] = self.previous.get("waitingSince") or format_time(now)
            fields["waitHint"] = next((each.hint for each in self.awaited if each.hint), "")
        return {name: value for name, value in fields.items() if value}


def take_turn(
    schedule: StoredResource,
    earlier: Sequence[StoredResource],
    decision: ScheduleDecision,
    next_at: int | None,
    now: int,
    *,
    is_busy: bool,
    will_retry: bool = False,
) -> Turn:
    """Delays a run until the ``earlier`` schedules are done, or starts one that follows them."""
    spec, detail = ScheduleSpec.model_validate(schedule.resource.spec), schedule.status.detail
    due = parse_time(detail["due"]) if detail.get("due") else None
    turn = Turn(decision, visible_names(schedule, earlier), None, (), detail)
    if is_busy:
        return replace(turn, due=due)
    if isinstance(decision, SkipRun) and detail.get("waitsFor"):  # it was late, but not missed
        decision = StartRun("the schedules before it have finished")
    if isinstance(decision, NotDue) and spec.only_follows:
        names = ", ".join(spec.after)
        decision = NotDue(f"it runs after the next success of {names}")
        if _all_succeeded(schedule, earlier):
            decision = StartRun(f"{names} succeeded")
        turn = turn.with_decision(decision)
    if not isinstance(decision, StartRun):
        return replace(turn, due=due if will_retry else None)
    if next_at is not None and next_at <= now and not detail.get("waitsFor"):
        due = latest_occurrence(spec.cron, spec.timezone, next_at, now)
    due = due or now
    awaited = [] if spec.has_waited_enough(due, now) else [*unfinished(schedule, earlier, due)]
    return replace(
        turn, decision=waiting(awaited) if awaited else decision, due=due, awaited=awaited
    )


def unfinished(
    schedule: StoredResource, earlier: Sequence[StoredResource], due: int
) -> Iterator[Awaited]:
    """Yields the schedules that a run due at this time must wait for.

    A failure that is not retried holds back only those that name it in ``after``. The others work
    with what there is, such as the previous champion.
    """
    named = schedule.resource.spec.get("after", ())
    for other, name in zip(earlier, visible_names(schedule, earlier, distinct=False), strict=True):
        detail, is_named = other.status.detail, other.resource.name in named
        times = [parse_time(detail[key]) for key in ("due", "next") if detail.get(key)]
        address = name if name == _HIDDEN else other.resource.address
        hint = "" if name == _HIDDEN else f"Run: tondo why {address}"
        last_run = other.status.condition("LastRunSucceeded")
        has_failed = last_run is not None and not last_run.status
        if min(times, default=due + 1) <= due and (is_named or other.status.phase != "Refused"):
            yield Awaited(address, "has not finished", hint)
        elif is_named and has_failed:
            yield Awaited(address, "has failed", hint)


def waiting(awaited: Sequence[Awaited]) -> NotDue:
    """Returns the decision to wait."""
    return NotDue("waiting: " + "; ".join(f"{each.address} {each.reason}" for each in awaited))


def visible_names(
    schedule: StoredResource, earlier: Sequence[StoredResource], *, distinct: bool = True
) -> list[str]:
    """Names the earlier schedules, except for those that the schedule's readers may not see."""
    project = schedule.resource.project
    names = [e.resource.name if e.resource.project in ("", project) else _HIDDEN for e in earlier]
    return [*dict.fromkeys(names)] if distinct else names


def _all_succeeded(schedule: StoredResource, earlier: Sequence[StoredResource]) -> bool:
    """Whether each schedule in ``after`` has succeeded since this one last started."""
    started_at = schedule.status.detail.get("startedAt")
    since = parse_time(started_at) if started_at else schedule.created_at
    return all(
        (time := each.status.detail.get("succeededAt")) and parse_time(time) > since
        for each in earlier
        if each.resource.name in schedule.resource.spec["after"]
    )
