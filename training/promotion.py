"""Decides whether a candidate may replace the champion, and gives the reason."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass

from tondo.features.values.number_text import score_text
from tondo.training.canvas import Gates
from tondo.training.metrics import RISING

Numbers = Mapping[str, float | None]
Margin = Callable[[str], float]
"""Returns the difference from the champion in a metric that may be chance."""
_LOG_LOSS = "logloss"
_LOG_LOSS_NOISE = 0.01
"""Smaller differences do not count: between nearly perfect models they are large in proportion."""


@dataclass(frozen=True, slots=True)
class Promote:
    """The candidate may become champion."""

    why: str


@dataclass(frozen=True, slots=True)
class Hold:
    """The champion stays."""

    why: str


Decision = Promote | Hold


def no_margin(metric: str) -> float:
    """Lets every difference count."""
    return 0.0


def decide(
    candidate: Numbers,
    champion: Numbers | None,
    gates: Gates,
    primary: str,
    not_compared: str = "",
    unfit: str = "",
    most_lost: float = math.inf,
    *,
    compared: Numbers | None = None,
    rows: str = "the same rows",
    margin: Margin = no_margin,
) -> Decision:
    """Checks the candidate's test metrics against the gates; the first that fails holds it.

    The champion's metrics must come from the same rows. If these are only some test ``rows``,
    ``compared`` has the candidate's metrics on them. Without a champion, only the absolute gates
    apply. ``not_compared`` says why a champion could not be measured, which holds the candidate, as
    does a reason why its metrics mean nothing, ``unfit``. A loss within the ``margin`` of chance is
    allowed. However open the gates are, the primary metric may be worse than the champion's by the
    share ``most_lost`` at most.
    """
    if unfit:
        return Hold(unfit)
    value = candidate.get(primary)
    if value is None:
        return Hold(
            f"its {primary} cannot be measured: the test period has labels of one class only"
        )
    if not math.isfinite(value):
        return Hold(f"its {primary} is {value}: some of its predictions are not numbers")
    if problem := next(_missed_bounds(candidate, value, gates, primary), ""):
        return Hold(problem)
    theirs = champion.get(primary) if champion else None
    if theirs is not None and not math.isfinite(theirs):
        not_compared = f"its {primary} is {theirs}, as some of its predictions are not numbers"
    if not_compared:
        return Hold(f"the champion could not be compared: {not_compared}")
    if champion is None or theirs is None:
        return Promote(
            f"{primary} {score_text(value)} passes every gate; there is no champion to compare with"
        )
    candidate = compared or candidate
    value = candidate.get(primary) or 0.0
    loss = theirs - value if primary in RISING else value - theirs
    worse = (
        f"{primary} {score_text(value)} is worse than the champion's {score_text(theirs)} on {rows}"
    )
    is_worse = _worse(value, theirs - gates.max_loss * (1 if primary in RISING else -1), primary)
    chance = margin(primary) if is_worse else 0.0
    if is_worse and not loss <= gates.max_loss + chance:
        by_chance = f", plus {score_text(chance)} for chance" if chance else ""
        return Hold(f"{worse} by more than {score_text(gates.max_loss)}{by_chance}")
    if primary != _LOG_LOSS and (why := _worse_log_loss(candidate, champion, gates, rows, margin)):
        return Hold(why)
    if math.isfinite(most_lost) and loss > most_lost * abs(theirs):
        return Hold(f"{worse} by more than the {most_lost:.0%} that this platform allows any model")
    why = f"{primary} {score_text(value)} against the champion's {score_text(theirs)} on {rows}"
    return Promote(f"{why}; the difference may be chance" if chance else why)


def _missed_bounds(candidate: Numbers, value: float, gates: Gates, primary: str) -> Iterator[str]:
    """Each absolute gate that the candidate fails."""
    if gates.min_primary is not None and _worse(value, gates.min_primary, primary):
        yield f"{primary} {score_text(value)} misses the gate of {score_text(gates.min_primary)}"
    bound, error = gates.max_calibration_error, candidate.get("calibration_error")
    if bound is not None and (error is None or not error <= bound):
        shown = "could not be measured" if error is None else f"is {score_text(error)}"
        yield f"calibration error {shown}, the gate is {score_text(bound)}"


def _worse_log_loss(
    candidate: Numbers, champion: Numbers, gates: Gates, rows: str, margin: Margin
) -> str:
    """AUC only sees the order of the scores, so probabilities need a gate of their own."""
    ours, theirs, share = candidate.get(_LOG_LOSS), champion.get(_LOG_LOSS), gates.max_logloss_rise
    if ours is None or theirs is None or share is None:
        return ""
    allowed = theirs + max(theirs * share, _LOG_LOSS_NOISE)
    # The allowed rise is meant to cover noise already, so the margin is not added to it.
    if ours <= allowed or ours <= theirs + margin(_LOG_LOSS):
        return ""
    return (
        f"its probabilities are worse than the champion's: {_LOG_LOSS} {score_text(ours)} against "
        f"{score_text(theirs)} on {rows}, and the gate allows {share:.0%} more"
    )


def _worse(value: float, bound: float, primary: str) -> bool:
    """Written so that NaN is worse than anything."""
    return not (value >= bound if primary in RISING else value <= bound)
