"""Decides from when a view's values are stale. All times are in UTC µs.

The platform measures each view's ``ViewFreshness`` beside the requests, and readers turn that into
deadlines. docs/reference/freshness.md has the rules.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Set
from dataclasses import dataclass, field, replace
from typing import Literal, NamedTuple

from tondo.features.algebra.cells import NEVER
from tondo.features.batch.timeline import format_time
from tondo.features.definitions.plan import ServicePlan, ViewPlan
from tondo.features.durations import DAY, FOREVER, MINUTE, SECOND, duration
from tondo.features.language.derivation import time_dependent_features
from tondo.features.online.view_ids import view_id

Cause = Literal["rows", "stream", "frozen"]
_BEHIND: Mapping[Cause, str] = {
    "rows": "view {} lacks rows of its source since {}",
    "stream": "the stream of view {} has not been read since {}",
    "frozen": "view {} has had no new values since {}, because its source was redefined",
}
LOAD_DELAY = 2 * DAY
"""How old the newest row of a table gets if each day is loaded during the next one."""


@dataclass(frozen=True, slots=True)
class ViewFreshness:
    """How current the online version of a view with the cutoff ``cut`` is.

    Attributes:
        behind_since: Since when it lacks events that the platform has, or will have by then.
            It is ``NEVER`` if it lacks rows from before its cutoff.
        newest: When its source's newest event became available, if a silence can matter.
        silence: The longest time without events that is usual for the source.
        trained_silences: The same during each model's training period, by package digest.
        forecast_limits: The last time at which each forecast of the source's own rows has as
            much history as it had in training, by package digest.
    """

    cut: int
    behind_since: int | None = None
    cause: Cause = "rows"
    newest: int | None = None
    silence: int = FOREVER
    trained_silences: Mapping[str, int] = field(default_factory=dict)
    forecast_limits: Mapping[str, int] = field(default_factory=dict)

    def for_models(self, digests: Set[str]) -> ViewFreshness:
        """Returns the record without what it says about other packages."""
        silences, limits = (
            {digest: times[digest] for digest in digests & times.keys()}
            for times in (self.trained_silences, self.forecast_limits)
        )
        return replace(self, trained_silences=silences, forecast_limits=limits)


class Deadline(NamedTuple):
    """After ``time``, a view's values are stale, unless its version is newer than ``cut``."""

    time: int
    role: str
    reason: str
    cut: int = FOREVER


@dataclass(frozen=True, slots=True)
class Freshness:
    """The freshness records of a process's views, by view id.

    A copy outside the platform was current at ``confirmed_at``, and stays so for at most
    ``max_age``.
    """

    views: Mapping[str, ViewFreshness] = field(default_factory=dict)
    confirmed_at: int | None = None
    max_age: int = FOREVER

    @property
    def expires_at(self) -> int:
        """The time by the clock after which all values are stale, also in a replay."""
        return FOREVER if self.confirmed_at is None else self.confirmed_at + self.max_age

    @property
    def copy_reason(self) -> str:
        """The reason to give if a copy is too old."""
        return f"the copy of the features was last current at {format_time(self.confirmed_at)}"

    def deadlines(self, plan: ServicePlan, digest: str = "") -> list[Deadline]:
        """Returns a model's or a service's deadlines, by query time, earliest first."""
        is_replay = plan.clock == "replay"
        return sorted(
            deadline._replace(time=deadline.time + plan.lag + plan.delay)
            for view in plan.views
            if not (is_replay and view.view.source.stream)  # its events have the replay's times
            for deadline in self._view_deadlines(
                view, digest, is_replay=is_replay, on_grid=bool(plan.grid)
            )
        )

    def _view_deadlines(
        self, plan: ViewPlan, digest: str, *, is_replay: bool, on_grid: bool
    ) -> Iterator[Deadline]:
        if (known := self.views.get(view_id(plan.view))) is None:
            return
        # A grid may have a newer copy of the view, so its reader looks for missing rows itself.
        is_exempt = on_grid and known.cause == "rows" and not plan.view.source.stream
        if known.behind_since is not None and not is_exempt:
            since = known.cut if known.behind_since == NEVER else known.behind_since
            reason = _BEHIND[known.cause].format(plan.view.name, format_time(since))
            yield Deadline(known.behind_since, plan.role, reason, known.cut)
        if (limit := known.forecast_limits.get(digest)) is not None:
            reason = (
                f"the labeled rows of source {plan.view.source.name} were recent enough only for "
                f"forecasts made until {format_time(limit)}"
            )
            yield Deadline(limit, plan.role, reason)
            return
        silence = known.trained_silences.get(digest.partition("/")[0], known.silence)
        if silence == FOREVER:
            return
        if self.confirmed_at is not None and not is_replay:  # by then, it has surely missed events
            yield Deadline(self.confirmed_at + max(silence, MINUTE), plan.role, self.copy_reason)
        if known.newest is not None and (delay := _harmless_delay(plan)) is not None:
            limit = max(silence, delay)
            reason = (
                f"source {plan.view.source.name} has had no events since "
                f"{format_time(known.newest)}, which is more than the usual "
                f"{duration(limit // SECOND * SECOND or limit)}"
            )
            yield Deadline(known.newest + limit, plan.role, reason)


def _harmless_delay(plan: ViewPlan) -> int | None:
    """Returns for how long any source may be quiet, or None if the values do not change with time.

    That is as long as a daily load takes, unless a window would be empty by then. A stream has no
    loads to wait for, so it may be quiet until nothing is left in any window.
    """
    spans = [*filter(None, (each.lookback or plan.view.ttl for each in plan.aggregations.values()))]
    if not (spans or time_dependent_features(plan.derived, plan.aggregations)):
        return None
    return (max if plan.view.source.stream else min)([LOAD_DELAY, *spans])
