"""Compares an experiment's arms on each metric and summarizes the results."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

import numpy as np

from tondo.app.catalog.specs import ExperimentSpec, MetricSpec
from tondo.app.serving.experiments.results import ArmComparison, ArmVerdict
from tondo.app.serving.experiments.service.measures import UnitValues
from tondo.features.values.distinct import sorted_distinct
from tondo.training.comparison.sequential import (
    Effect,
    Ints,
    apply_cuped,
    difference_in_means,
    fdr_threshold,
    optimal_mixture,
    paired_difference,
)

BETTER, WORSE, INCONCLUSIVE, BROKEN = (
    "better",
    "worse",
    "no difference found yet",
    "assignment broken",
)
AA_TEST_ALPHA = 0.001
"""The significance level of the A/A check, set low to avoid false alarms."""
MIN_UNITS = 100
"""The minimum number of units per arm. With fewer, the variance estimate is unreliable."""
_TIMELINE_POINTS = 24
"""The number of points in an experiment's timeline chart."""


@dataclass(frozen=True, slots=True)
class ArmPair:
    """A metric's per-unit values in the control and a treatment arm, optionally for a segment."""

    metric: MetricSpec
    arm: str
    control: UnitValues
    treated: UnitValues
    segment: str = ""

    @property
    def units(self) -> tuple[int, int]:
        """The sample sizes of the control and treatment arms."""
        return len(self.control.unit), len(self.treated.unit)

    def for_segment(self, segment: str, units: Ints) -> ArmPair:
        """Returns the pair restricted to a segment's units."""
        arms = (self.control, self.treated)
        control, treatment = (arm.take(np.isin(arm.unit, units)) for arm in arms)
        return replace(self, control=control, treated=treatment, segment=segment)

    def until(self, moment: int) -> ArmPair:
        """Returns the pair restricted to the values available at a timestamp (UTC µs)."""
        arms = (self.control, self.treated)
        control, treatment = (arm.take(arm.known <= moment) for arm in arms)
        return replace(self, control=control, treated=treatment)


def compare_arms(pairs: Sequence[ArmPair], spec: ExperimentSpec) -> list[ArmComparison]:
    """Tests all control-treatment pairs jointly, controlling the false discovery rate."""
    mixture = optimal_mixture(spec.units, spec.alpha)
    effects = [_estimate_effect(pair, spec.shadow) for pair in pairs]
    p_values = [effect.p_value(mixture) for effect in effects if effect is not None]
    significance_level = fdr_threshold(p_values, spec.alpha)
    return [
        _build_comparison(p, effect, mixture, significance_level)
        for p, effect in zip(pairs, effects, strict=True)
    ]


def _estimate_effect(pair: ArmPair, is_paired: bool) -> Effect | None:
    """Estimates the treatment effect, or returns None if either arm has too few units."""
    control, treatment = pair.control, pair.treated
    if is_paired:
        _, control_indices, treatment_indices = np.intersect1d(
            control.unit, treatment.unit, True, return_indices=True
        )
        has_enough_units = len(control_indices) >= MIN_UNITS
        return (
            paired_difference(control.value[control_indices], treatment.value[treatment_indices])
            if has_enough_units
            else None
        )
    if min(pair.units) < MIN_UNITS:
        return None
    weights = (control.weight, treatment.weight)
    raw_effect = difference_in_means(control.value, treatment.value, weights)
    if control.before is None or treatment.before is None:
        return raw_effect
    pre_period = (control.before, treatment.before)
    effect = difference_in_means(*apply_cuped(control.value, treatment.value, pre_period), weights)
    return replace(effect, control=raw_effect.control)


def find_imbalanced_pairs(pairs: Sequence[ArmPair], spec: ExperimentSpec) -> Iterator[ArmPair]:
    """Yields the control-treatment pairs that differed before the experiment (an A/A test)."""
    mixture = optimal_mixture(spec.units, AA_TEST_ALPHA)
    for pair in pairs:
        baseline = replace(
            pair,
            control=_pre_experiment_values(pair.control),
            treated=_pre_experiment_values(pair.treated),
        )
        effect = _estimate_effect(baseline, is_paired=False)
        if effect is not None and effect.p_value(mixture) < AA_TEST_ALPHA:
            yield pair


def _pre_experiment_values(values: UnitValues) -> UnitValues:
    """Returns the pre-experiment values, omitting units that have none."""
    if values.before is None:
        return values.take(np.empty(0, np.int64))
    baseline = replace(values, value=values.before, before=None)
    return baseline.take(~np.isnan(values.before))


def effect_timeline(
    pair: ArmPair, spec: ExperimentSpec, significance_level: float
) -> list[tuple[int, float, float, float]]:
    """Returns the effect over time as (timestamp in UTC µs, difference, low, high) tuples."""
    mixture = optimal_mixture(spec.units, spec.alpha)
    times = np.concatenate([pair.control.known, pair.treated.known])
    if not len(times):
        return []
    points = []
    for timestamp in sorted_distinct(
        np.linspace(times.min(), times.max(), _TIMELINE_POINTS).astype(np.int64)
    ):
        effect = _estimate_effect(pair.until(int(timestamp)), spec.shadow)
        if effect is not None:
            low, high = effect.interval(mixture, significance_level)
            points.append((int(timestamp), effect.difference, low, high))
    return points


def _build_comparison(
    pair: ArmPair, effect: Effect | None, mixture: float, alpha: float
) -> ArmComparison:
    low, high, verdict = None, None, INCONCLUSIVE
    if effect is not None:
        low, high = effect.interval(mixture, alpha)
        if low > 0 or high < 0:
            verdict = BETTER if (low > 0) == (pair.metric.better == "higher") else WORSE
    return {
        "metric": pair.metric.name,
        "arm": pair.arm,
        "units": pair.units,
        "control": effect.control if effect else None,
        "difference": effect.difference if effect else None,
        "low": low,
        "high": high,
        "pValue": effect.p_value(mixture) if effect else None,
        "verdict": verdict,
        "segment": pair.segment,
    }


def assess_arm(arm: str, control: str, comparisons: Sequence[ArmComparison]) -> ArmVerdict:
    """Returns the overall verdict for an arm, based on the primary metric.

    A significant regression in any metric results in the verdict "worse".
    """
    primary, *secondary_metrics = comparisons
    regressions = [comparison for comparison in comparisons if comparison["verdict"] == WORSE]
    verdict = primary["verdict"]
    if primary["low"] is None:
        sizes = " and ".join(f"{n:,}" for n in primary["units"])
        text = f"{control} and {arm} have {sizes} units with a value for {primary['metric']}"
        text = f"Not enough data yet: {text}; each arm needs at least {MIN_UNITS}."
    elif regressions:
        verdict = WORSE
        text = f"{arm} is worse: {'; '.join(map(_describe_interval, regressions))}."
    elif verdict == BETTER:
        suffix = ", and no other metric is significantly worse" if secondary_metrics else ""
        text = f"{arm} is better: {_describe_interval(primary)}{suffix}."
    else:
        text = f"No difference found yet: with {arm}, {_describe_interval(primary)}."
    return {"arm": arm, "verdict": verdict, "text": text}


def _describe_interval(comparison: ArmComparison) -> str:
    """Describes the confidence interval in words."""
    metric, low, high = comparison["metric"], comparison["low"], comparison["high"]
    assert low is not None
    assert high is not None
    if low > 0 or high < 0:
        min_effect, max_effect = sorted((abs(low), abs(high)))
        direction = "higher" if low > 0 else "lower"
        return (
            f"{metric} is {min_effect:.3g} to {max_effect:.3g} {direction} than in the control arm"
        )
    bounds = f"{abs(low):.3g} lower and {high:.3g} higher"
    return f"{metric} is between {bounds} than in the control arm"
