"""Decides whether a candidate may replace the champion, and gives the reason."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from tondo.features.values.number_text import format_score
from tondo.training.canvas import Gates
from tondo.training.definition.metrics import AnyMetric, Metric, is_higher_better

MetricValues = Mapping[str, float | None]
MarginFunction = Callable[[AnyMetric], float]
"""A function that returns the margin of error for a difference in a metric."""
_LOG_LOSS = "logloss"
_LOG_LOSS_NOISE = 0.01
"""The absolute log loss increase that is always tolerated, even for near-perfect models."""


@dataclass(frozen=True, slots=True)
class Promote:
    """The decision that the candidate may become the champion."""

    why: str


@dataclass(frozen=True, slots=True)
class Hold:
    """The decision not to promote the candidate."""

    why: str


Decision = Promote | Hold


def no_margin(metric: AnyMetric) -> float:
    """Returns a zero margin, so that every metric difference counts."""
    return 0.0


def decide(
    candidate: MetricValues,
    champion: MetricValues | None,
    gates: Gates,
    primary: AnyMetric,
    not_compared: str = "",
    unfit: str = "",
    most_lost: float = math.inf,
    *,
    compared: MetricValues | None = None,
    rows: str = "the same rows",
    margin: MarginFunction = no_margin,
    metrics: Sequence[AnyMetric] = (),
    worse_part: str = "",
    calibration_errors: MetricValues | None = None,
) -> Decision:
    """Checks the candidate's test metrics against the gates, stopping at the first failure.

    Args:
        candidate: The candidate's test metrics.
        champion: The champion's metrics on the same rows. If None, only absolute gates apply.
        gates: The requirements to check.
        primary: The primary metric.
        not_compared: The reason the champion could not be evaluated. Holds the candidate.
        unfit: The reason the candidate's metrics are meaningless. Holds the candidate.
        most_lost: The maximum relative regression in the primary metric, regardless of gates.
        compared: The candidate's metrics on the compared rows, if these are a subset.
        rows: A description of the compared rows, for messages.
        margin: Returns the regression that is tolerated as chance.
        metrics: The model's other metrics, which the gates may limit.
        worse_part: Why a segment or an output is worse than the champion's. Holds the candidate.
        calibration_errors: The error of each probability by name, among outputs of several kinds.
    """
    if unfit:
        return Hold(unfit)
    value = candidate.get(str(primary))
    if value is None:
        return Hold(f"{primary} cannot be measured: {_why_undefined(primary)}")
    if not math.isfinite(value):
        return Hold(f"{primary} is {value}: some predictions are NaN or infinite")
    errors = calibration_errors or {"": candidate.get("calibration_error")}
    if problem := next(_failed_gates(candidate, value, gates, primary, metrics, errors), ""):
        return Hold(problem)
    champion_value = champion.get(str(primary)) if champion else None
    if champion_value is not None and not math.isfinite(champion_value):
        not_compared = (
            f"its {primary} is {champion_value} because some predictions are NaN or infinite"
        )
    if not_compared:
        return Hold(f"the champion could not be compared: {not_compared}")
    if champion is None or champion_value is None:
        return Promote(
            f"{primary} {format_score(value)} passes every gate; there is no champion to "
            "compare with"
        )
    candidate = compared or candidate
    value = candidate.get(str(primary)) or 0.0
    loss = champion_value - value if is_higher_better(primary) else value - champion_value
    regression_message = (
        f"{primary} {format_score(value)} is worse than the champion's "
        f"{format_score(champion_value)} "
        f"on {rows}"
    )
    is_worse = _is_worse(
        value, champion_value - gates.max_loss * (1 if is_higher_better(primary) else -1), primary
    )
    noise_margin = margin(primary) if is_worse else 0.0
    if is_worse and not loss <= gates.max_loss + noise_margin:
        margin_note = (
            f" plus a noise margin of {format_score(noise_margin)}" if noise_margin else ""
        )
        return Hold(
            f"{regression_message} by more than {format_score(gates.max_loss)}{margin_note}"
        )
    if primary != _LOG_LOSS and (
        reason := check_log_loss_gate(candidate, champion, gates, rows, margin)
    ):
        return Hold(reason)
    if math.isfinite(most_lost) and loss > most_lost * abs(champion_value):
        return Hold(
            f"{regression_message} by more than the {most_lost:.0%} limit for this platform"
        )
    if worse_part:
        return Hold(worse_part)
    reason = (
        f"{primary} {format_score(value)} against the champion's {format_score(champion_value)} "
        f"on {rows}"
    )
    return Promote(f"{reason}; the difference is not significant" if noise_margin else reason)


def _failed_gates(
    candidate: MetricValues,
    value: float,
    gates: Gates,
    metric: AnyMetric,
    others: Sequence[AnyMetric],
    calibration_errors: MetricValues,
) -> Iterator[str]:
    """Yields a message for each absolute gate that the candidate fails."""
    if gates.min_primary is not None and _is_worse(value, gates.min_primary, metric):
        yield f"{metric} {format_score(value)} fails the gate of {format_score(gates.min_primary)}"
    bound = gates.max_calibration_error
    for output, error in calibration_errors.items():
        if bound is not None and (error is None or not error <= bound):
            subject = f"calibration error of {output}" if output else "calibration error"
            status = "could not be measured" if error is None else f"is {format_score(error)}"
            yield f"{subject} {status}, but the gate allows at most {format_score(bound)}"
    for each in (metric, *others):
        if (limit := (gates.limits or {}).get(str(each))) is None:
            continue
        if (other_value := candidate.get(str(each))) is None:
            yield f"{each} could not be measured, but the gates limit it to {format_score(limit)}"
        elif _is_worse(other_value, limit, each):
            yield f"{each} {format_score(other_value)} fails the gate of {format_score(limit)}"


def _why_undefined(metric: AnyMetric) -> str:
    if isinstance(metric, Metric):
        return "it has no value for the test rows"
    return (
        "all test labels are 0" if metric == "mape" else "the test period contains only one class"
    )


def check_log_loss_gate(
    candidate: MetricValues,
    champion: MetricValues,
    gates: Gates,
    rows: str,
    get_margin: MarginFunction,
) -> str:
    """Checks the log loss gate, which is needed because AUC only measures score order."""
    loss, champion_loss, max_rise = (
        candidate.get(_LOG_LOSS),
        champion.get(_LOG_LOSS),
        gates.max_logloss_rise,
    )
    if loss is None or champion_loss is None or max_rise is None:
        return ""
    max_loss = champion_loss + max(champion_loss * max_rise, _LOG_LOSS_NOISE)
    # The allowed rise is meant to cover noise already, so the margin is not added to it.
    if loss <= max_loss or loss <= champion_loss + get_margin(_LOG_LOSS):
        return ""
    return (
        f"the predicted probabilities are worse than the champion's: {_LOG_LOSS} "
        f"{format_score(loss)} versus {format_score(champion_loss)} on {rows}; the gate allows an "
        f"increase of at most {max_rise:.0%}"
    )


def _is_worse(value: float, bound: float, metric: AnyMetric) -> bool:
    """Returns whether a value is worse than a bound. NaN is always worse."""
    return not (value >= bound if is_higher_better(metric) else value <= bound)
