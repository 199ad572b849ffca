"""Pure functions that decide whether drift should trigger retraining."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from tondo.features.durations import DAY, HOUR, days

WATCHING, ACTED_CONDITION, WAITED_CONDITION = "Watching", "Acted", "Waited"
"""A rule's phase, and the conditions that record its last action and last skipped action."""


@dataclass(frozen=True, slots=True)
class DriftEvidence:
    """The number of columns that a monitor compared, and the columns that drifted.

    ``stale`` lists the sources without recent events.
    """

    compared: int
    drifted: tuple[str, ...]
    stale: tuple[str, ...] = ()

    @property
    def share(self) -> float:
        """The fraction of compared columns that drifted."""
        return len(self.drifted) / self.compared if self.compared else 0.0


@dataclass(frozen=True, slots=True)
class RetrainingPolicy:
    """The drift threshold and rate limits for automatic retraining.

    ``cool_down`` is the minimum time between runs, and ``budget`` is the maximum number of runs per
    ``window``. Durations are in µs.
    """

    min_share: float = 0.0
    cool_down: int = days(1)
    budget: int = 4
    window: int = days(30)


@dataclass(frozen=True, slots=True)
class Retrain:
    """A decision to retrain the model now."""

    why: str


@dataclass(frozen=True, slots=True)
class KeepModel:
    """A decision to keep the current model, and optionally to send an alert."""

    why: str
    alert: bool = False


RetrainingDecision = Retrain | KeepModel


def decide_retraining(
    evidence: DriftEvidence, history: Sequence[int], policy: RetrainingPolicy, now: int
) -> RetrainingDecision:
    """Decides whether to retrain. ``history`` lists the start times of past runs (UTC µs)."""
    if evidence.stale:
        reason = "retraining was skipped because any drift may be caused by missing data"
        return KeepModel(f"no fresh events from {', '.join(evidence.stale)}: {reason}")
    if not evidence.compared:
        return KeepModel("cannot check for drift: too few rows in the window")
    if not evidence.drifted:
        return KeepModel(f"none of {evidence.compared} columns drifted")
    suffix = f" and {len(evidence.drifted) - 3} more" if len(evidence.drifted) > 3 else ""
    names = f"{', '.join(evidence.drifted[:3])}{suffix}"
    drift_summary = f"{len(evidence.drifted)} of {evidence.compared} columns drifted ({names})"
    if evidence.share < policy.min_share:
        return KeepModel(f"{drift_summary}, below the policy's threshold of {policy.min_share:.0%}")
    limit_reason = rate_limit_reason(history, policy, now)
    return (
        KeepModel(f"{drift_summary}, but {limit_reason}")
        if limit_reason
        else Retrain(drift_summary)
    )


def rate_limit_reason(history: Sequence[int], policy: RetrainingPolicy, now: int) -> str:
    """Returns why the cooldown or budget blocks another action, or "" if neither does.

    ``history`` holds the times of earlier actions (UTC µs). Times over a day in the future are
    ignored, since they mean that the clock was set back.
    """
    history = [timestamp for timestamp in history if timestamp <= now + days(1)]
    last_action_at = max(history, default=None)
    if last_action_at is not None and now - last_action_at < policy.cool_down:
        elapsed_h, remaining_h = (
            (now - last_action_at) / HOUR,
            (policy.cool_down - (now - last_action_at)) / HOUR,
        )
        return (
            f"the last action was {elapsed_h:.1f} h ago: "
            f"cooling down for another {remaining_h:.1f} h"
        )
    recent_count = sum(1 for timestamp in history if now - timestamp < policy.window)
    if recent_count >= policy.budget:
        window = f"{policy.window / DAY:.0f} d"
        return f"{recent_count} actions in {window} have used up the budget of {policy.budget}"
    return ""
