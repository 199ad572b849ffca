"""Decides whether to retrain, and gives the reason: a pure function."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from tondo.features.durations import DAY, HOUR, days

WATCHING, ACTED, WAITED = "Watching", "Acted", "Waited"
"""The phase of a rule, and its conditions: what it did last, and why it last did nothing."""


@dataclass(frozen=True, slots=True)
class DriftEvidence:
    """The number of columns that a monitor compared, and the columns that drifted.

    ``stale`` are the sources without recent events.
    """

    compared: int
    drifted: tuple[str, ...]
    stale: tuple[str, ...] = ()

    @property
    def share(self) -> float:
        """The share of the compared columns that drifted."""
        return len(self.drifted) / self.compared if self.compared else 0.0


@dataclass(frozen=True, slots=True)
class RetrainingPolicy:
    """How much drift triggers a run, and how often runs may happen.

    ``cool_down`` is the minimum time between two runs, ``budget`` the maximum number of runs in
    ``window``. Times are in µs.
    """

    min_share: float = 0.0
    cool_down: int = days(1)
    budget: int = 4
    window: int = days(30)


@dataclass(frozen=True, slots=True)
class Retrain:
    """Retrain now."""

    why: str


@dataclass(frozen=True, slots=True)
class Hold:
    """Keep the current model; ``alert`` says whether to send an alert."""

    why: str
    alert: bool = False


Decision = Retrain | Hold


def decide(
    evidence: DriftEvidence, history: Sequence[int], policy: RetrainingPolicy, now: int
) -> Decision:
    """Decides whether drift justifies a run, given when earlier runs began (UTC µs)."""
    if evidence.stale:
        why = "features drift because data is missing, and a new model would learn from the gap"
        return Hold(f"no fresh events from {', '.join(evidence.stale)}: {why}")
    if not evidence.compared:
        return Hold("nothing could be compared: too few rows in the window")
    if not evidence.drifted:
        return Hold(f"none of {evidence.compared} columns drifted")
    more = f" and {len(evidence.drifted) - 3} more" if len(evidence.drifted) > 3 else ""
    names = f"{', '.join(evidence.drifted[:3])}{more}"
    drift = f"{len(evidence.drifted)} of {evidence.compared} columns drifted ({names})"
    if evidence.share < policy.min_share:
        return Hold(f"{drift}, which is below the policy's minimum share of {policy.min_share:.0%}")
    early = too_early(history, policy, now)
    return Hold(f"{drift}, but {early}") if early else Retrain(drift)


def too_early(history: Sequence[int], policy: RetrainingPolicy, now: int) -> str:
    """Returns why the cooldown or budget blocks another action, or "" if neither does.

    ``history`` holds the times of earlier actions (UTC µs). Times over a day in the future are
    ignored, since they mean that the clock was set back.
    """
    history = [at for at in history if at <= now + days(1)]
    last = max(history, default=None)
    if last is not None and now - last < policy.cool_down:
        ago, left = (now - last) / HOUR, (policy.cool_down - (now - last)) / HOUR
        return f"the last action was {ago:.1f} h ago: cooling down for another {left:.1f} h"
    recent = sum(1 for at in history if now - at < policy.window)
    if recent >= policy.budget:
        window = f"{policy.window / DAY:.0f} d"
        return f"{recent} actions in {window} have used up the budget of {policy.budget}"
    return ""
