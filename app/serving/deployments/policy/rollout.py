"""Pure functions that define the stages of a rollout and decide when each ends.

A new version is rolled back if it is significantly worse than the current one. The evidence is
checked every few seconds, so a fixed-sample test would eventually raise a false alarm. This module
uses a sequential test: the likelihood ratio between higher rates and the highest allowed rate,
whose probability of ever exceeding ``1 / ALPHA`` is at most ``ALPHA`` (Ville's inequality).
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from statistics import NormalDist

import numpy as np

from tondo.app.catalog.specs import AbortSpec, RolloutSpec
from tondo.serving.arms.evidence import Tally
from tondo.serving.arms.split import CANARY, CURRENT_ARM, SHADOW, Split
from tondo.training.package.arrays import Floats

ALPHA = 0.001
"""The false positive rate per guardrail and stage."""
_Z_SCORE = NormalDist().inv_cdf(1 - ALPHA)
_NUM_ALTERNATIVE_RATES = 10
_EPSILON = 1e-6
_QUANTILES = np.linspace(0.005, 0.995, 100)
MIN_OUTCOMES, _TYPICAL_OUTCOMES = 100, 1_000
"""The minimum and the typical number of outcomes in a comparison."""


@dataclass(frozen=True, slots=True)
class Stage:
    """A rollout stage: the new version's arm, its traffic percentage, and the duration (µs)."""

    number: int
    arm: str
    percent: float
    length: int

    @property
    def phase(self) -> str:
        """The phase of the deployment in this stage."""
        return self.arm.capitalize()

    def text(self, version: int) -> str:
        """Describes the traffic that the new version receives in this stage."""
        if self.arm == SHADOW:
            return f"version {version} scores live requests in shadow mode"
        return f"version {version} serves {self.percent:g}% of requests"


def build_stages(spec: RolloutSpec) -> tuple[Stage, ...]:
    """Returns a rollout's shadow and canary stages, in order."""
    shadow_stages = [(SHADOW, 0.0, spec.shadow)] if spec.shadow else []
    canary_stages = [(CANARY, percent, spec.every) for percent in spec.steps if percent < 100]
    return tuple(
        Stage(number, *stage_args)
        for number, stage_args in enumerate([*shadow_stages, *canary_stages])
    )


def stage_at(spec: RolloutSpec | None, number: int) -> Stage | None:
    """Returns a stage by number, clamped to the last stage, or None if there are no stages."""
    all_stages = () if spec is None else build_stages(spec)
    return all_stages[min(number, len(all_stages) - 1)] if all_stages else None


def traffic_split(spec: RolloutSpec, stage: Stage, model: str, salt: str, late_us: int) -> Split:
    """Returns the traffic split for a stage."""
    fractions = {stage.arm: stage.percent / 100} if stage.percent else {}
    return Split(model, salt, str(stage.number), fractions, stage.arm == SHADOW, spec.by, late_us)


@dataclass(frozen=True, slots=True)
class HoldStage:
    """A decision to remain in the current rollout stage.

    ``unsure`` is true if the stage's duration has elapsed with too few requests to decide.
    """

    why: str = ""
    unsure: bool = False


@dataclass(frozen=True, slots=True)
class AdvanceStage:
    """A decision to advance to the next stage."""


@dataclass(frozen=True, slots=True)
class AbortRollout:
    """A decision to roll back the new version."""

    why: str
    hint: str = ""


StageDecision = HoldStage | AdvanceStage | AbortRollout


def decide_stage(
    spec: RolloutSpec, stage: Stage, evidence: Mapping[str, Tally], since: int, now: int
) -> StageDecision:
    """Decides whether a stage that started at ``since`` (UTC µs) continues, passes or fails."""
    new_tally, current_tally = evidence.get(stage.arm, Tally()), evidence.get(CURRENT_ARM, Tally())
    violation = find_violation(new_tally, current_tally, spec.abort_if)
    if violation:
        return AbortRollout(violation)
    time_left = since + stage.length - now
    if time_left > 0:
        return HoldStage(f"{_format_count(new_tally.requests)} requests so far")
    if new_tally.requests < spec.min_requests:
        message = (
            f"{_format_count(new_tally.requests)} requests so far ({spec.min_requests:,} required)"
        )
        return HoldStage(message, unsure=True)
    shift = stage.arm == SHADOW and describe_score_shift(
        new_tally.scores, current_tally.scores, spec.abort_if.scores
    )
    if shift:
        hint = "If this score shift is expected, raise rollout.abort_if.scores first."
        return AbortRollout(shift, hint)
    return AdvanceStage()


def _format_count(count: int) -> str:
    """Formats a rounded count, so that the status does not change with every request."""
    if count <= 10:
        return str(count)
    unit = 10 ** (len(str(count - 1)) - 1)
    return f"over {(count - 1) // unit * unit:,}"


def find_violation(new_tally: Tally, current_tally: Tally, limits: AbortSpec) -> str:
    """Returns a message if the new version significantly exceeds an abort limit, otherwise ""."""
    guards = {
        "errors": (new_tally.failed, current_tally.failed, "failed"),
        "degraded": (new_tally.degraded, current_tally.degraded, "had incomplete features"),
        "late": (new_tally.late, current_tally.late, "were late"),
    }
    for name, (count, baseline, outcome) in guards.items():
        tolerance = getattr(limits, name)
        if exceeds_rate(
            count,
            new_tally.requests,
            rate_upper_bound(baseline, current_tally.requests) + tolerance,
        ):
            reason = f": {new_tally.reason}" if name == "errors" and new_tally.reason else ""
            return (
                f"{count:,} of its {new_tally.requests:,} requests {outcome}, "
                f"versus {baseline:,} of {current_tally.requests:,} for the current version "
                f"({name}: {tolerance:g}){reason}"
            )
    return ""


def rate_upper_bound(count: int, total: int) -> float:
    """Returns the upper bound of the Wilson score interval for ``count / total``."""
    if not total:
        return 1.0
    rate, z_squared_over_n = count / total, _Z_SCORE * _Z_SCORE / total
    margin = _Z_SCORE * math.sqrt(rate * (1 - rate) / total + z_squared_over_n / (4 * total))
    return min((rate + z_squared_over_n / 2 + margin) / (1 + z_squared_over_n), 1.0)


def exceeds_rate(count: int, total: int, rate: float) -> bool:
    """Returns whether ``count / total`` significantly exceeds ``rate`` in a sequential test."""
    rate = max(rate, _EPSILON)
    if rate >= 1 or count <= rate * total:
        return False
    # Alternatives between the allowed rate and 1, closer to the allowed one with each halving.
    alternatives = [
        rate + (1 - rate) / 2**halving for halving in range(1, _NUM_ALTERNATIVE_RATES + 1)
    ]
    log_ratios = [
        count * math.log(alternative_rate / rate)
        + (total - count) * math.log((1 - alternative_rate) / (1 - rate))
        for alternative_rate in alternatives
    ]
    max_log_ratio = max(log_ratios)
    mean = sum(math.exp(ratio - max_log_ratio) for ratio in log_ratios) / len(log_ratios)
    return max_log_ratio + math.log(mean) > -math.log(ALPHA)


def has_error_regression(
    new_errors: Floats, current_errors: Floats, tolerance: float, *, is_paired: bool
) -> bool:
    """Returns whether the mean error grew by significantly more than the fraction ``tolerance``.

    Set ``is_paired`` if both arrays cover the same requests in the same order.
    """
    limit = current_errors * (1 + tolerance)
    if is_paired:
        return mean_lower_bound(new_errors - limit) > 0
    return mean_lower_bound(new_errors) + mean_lower_bound(-limit) > 0


def mean_lower_bound(values: Floats) -> float:
    """Returns a lower bound on the mean that stays valid as the sample grows.

    This is the lower end of an asymptotic confidence sequence (Waudby-Smith et al.), which is
    narrowest after about ``_TYPICAL_OUTCOMES`` values.
    """
    count = len(values)
    if count < MIN_OUTCOMES:
        return -math.inf
    log_term = -2 * math.log(ALPHA)
    scaled_count = count * (log_term + math.log(log_term) + 1) / _TYPICAL_OUTCOMES
    width = (
        2
        * (scaled_count + 1)
        / (count * scaled_count)
        * math.log(math.sqrt(scaled_count + 1) / ALPHA)
    )
    return float(np.mean(values) - np.std(values) * math.sqrt(width))


def describe_score_shift(
    new_scores: Sequence[float], current_scores: Sequence[float], max_shift: float
) -> str:
    """Describes the score shift between two versions if it exceeds ``max_shift``, or returns "".

    The shift is the Wasserstein distance in standard deviations of the current scores. Unlike a
    binned distance, it is small if one model predicts 0.181 where the other predicts 0.180.
    """
    std = float(np.std(current_scores)) if len(current_scores) else 0.0
    if not len(new_scores) or std < _EPSILON:
        return ""  # the shift cannot be normalized without variance in the scores
    shift = np.abs(
        np.quantile(new_scores, _QUANTILES) - np.quantile(current_scores, _QUANTILES)
    ).mean()
    if shift / std <= max_shift:
        return ""
    return (
        f"its scores for the same requests are {shift / std:.1f} standard deviations from the "
        f"current version's scores (scores: {max_shift:g})"
    )
