"""Compares the arms of an experiment metric by metric, and says what that means."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

import numpy as np

from tondo.app.catalog.specs import ExperimentSpec, MetricSpec
from tondo.app.experiments.policy.statistics import (
    Effect,
    Ints,
    adjusted,
    difference,
    mixture_for,
    paired_difference,
    shared_alpha,
)
from tondo.app.experiments.results import ArmComparison, ArmVerdict
from tondo.app.experiments.service.measures import Measured

BETTER, WORSE, OPEN, BROKEN = "better", "worse", "no difference found yet", "assignment broken"
SURE = 0.001
"""The level of the A/A check, which must hardly ever be wrong."""
LEAST = 100
"""With fewer units in an arm, nothing is said about it: the estimated variance may be far off."""
_MOMENTS = 24
"""In how many steps the course of an experiment is drawn."""


@dataclass(frozen=True, slots=True)
class Comparison:
    """One metric of an arm, compared with the control.

    The true difference is between ``low`` and ``high``, unless there are too few ``units`` to say.
    ``verdict`` is for the metric alone.
    """

    metric: str
    arm: str
    units: tuple[int, int]
    control: float | None = None
    difference: float | None = None
    low: float | None = None
    high: float | None = None
    p_value: float | None = None
    verdict: str = OPEN
    segment: str = ""

    def data(self) -> ArmComparison:
        """As JSON data."""
        return {
            "metric": self.metric,
            "arm": self.arm,
            "units": self.units,
            "control": self.control,
            "difference": self.difference,
            "low": self.low,
            "high": self.high,
            "pValue": self.p_value,
            "verdict": self.verdict,
            "segment": self.segment,
        }


@dataclass(frozen=True, slots=True)
class Judgement:
    """What the data say about an arm, as one word and as a sentence."""

    arm: str
    verdict: str
    text: str

    def data(self) -> ArmVerdict:
        """As JSON data."""
        return {"arm": self.arm, "verdict": self.verdict, "text": self.text}


@dataclass(frozen=True, slots=True)
class Pair:
    """The values of one metric in the control and in another arm, of all units or a segment."""

    metric: MetricSpec
    arm: str
    control: Measured
    treated: Measured
    segment: str = ""

    @property
    def units(self) -> tuple[int, int]:
        """How many units have a value in each."""
        return len(self.control.unit), len(self.treated.unit)

    def of(self, segment: str, units: Ints) -> Pair:
        """The same for the units of a segment."""
        arms = (self.control, self.treated)
        control, treated = (arm.take(np.isin(arm.unit, units)) for arm in arms)
        return replace(self, control=control, treated=treated, segment=segment)

    def until(self, moment: int) -> Pair:
        """The same as it was at a time (UTC µs)."""
        arms = (self.control, self.treated)
        control, treated = (arm.take(arm.known <= moment) for arm in arms)
        return replace(self, control=control, treated=treated)


def compare(pairs: Sequence[Pair], spec: ExperimentSpec) -> list[Comparison]:
    """Compares all pairs together, so that few of the differences found are false."""
    mixture = mixture_for(spec.units, spec.alpha)
    effects = [_effect_of(pair, spec.shadow) for pair in pairs]
    p_values = [effect.p_value(mixture) for effect in effects if effect is not None]
    level = shared_alpha(p_values, spec.alpha)
    return [_judge(p, effect, mixture, level) for p, effect in zip(pairs, effects, strict=True)]


def _effect_of(pair: Pair, paired: bool) -> Effect | None:
    """The difference from the control, or None if an arm has too few units."""
    control, treated = pair.control, pair.treated
    if paired:
        _, one, other = np.intersect1d(control.unit, treated.unit, True, return_indices=True)
        enough = len(one) >= LEAST
        return paired_difference(control.value[one], treated.value[other]) if enough else None
    if min(pair.units) < LEAST:
        return None
    weights = (control.weight, treated.weight)
    plain = difference(control.value, treated.value, weights)
    if control.before is None or treated.before is None:
        return plain
    before = (control.before, treated.before)
    effect = difference(*adjusted(control.value, treated.value, before), weights)
    return replace(effect, control=plain.control)


def differed_before(pairs: Sequence[Pair], spec: ExperimentSpec) -> Iterator[Pair]:
    """The A/A check: pairs that were already apart when both arms had the same version."""
    mixture = mixture_for(spec.units, SURE)
    for pair in pairs:
        earlier = replace(pair, control=_earlier(pair.control), treated=_earlier(pair.treated))
        effect = _effect_of(earlier, paired=False)
        if effect is not None and effect.p_value(mixture) < SURE:
            yield pair


def _earlier(measured: Measured) -> Measured:
    """The units whose value before the experiment is known, with that value."""
    if measured.before is None:
        return measured.take(np.empty(0, np.int64))
    earlier = replace(measured, value=measured.before, before=None)
    return earlier.take(~np.isnan(measured.before))


def course(pair: Pair, spec: ExperimentSpec, level: float) -> list[tuple[int, float, float, float]]:
    """The difference and its interval as they were at earlier times (UTC µs)."""
    mixture = mixture_for(spec.units, spec.alpha)
    known = np.concatenate([pair.control.known, pair.treated.known])
    if not len(known):
        return []
    points = []
    for moment in np.unique(np.linspace(known.min(), known.max(), _MOMENTS).astype(np.int64)):
        effect = _effect_of(pair.until(moment), spec.shadow)
        if effect is not None:
            low, high = effect.interval(mixture, level)
            points.append((int(moment), effect.difference, low, high))
    return points


def _judge(pair: Pair, effect: Effect | None, mixture: float, level: float) -> Comparison:
    plain = Comparison(pair.metric.name, pair.arm, pair.units, segment=pair.segment)
    if effect is None:
        return plain
    low, high = effect.interval(mixture, level)
    verdict = OPEN
    if low > 0 or high < 0:
        verdict = BETTER if (low > 0) == (pair.metric.better == "higher") else WORSE
    return replace(
        plain,
        control=effect.control,
        difference=effect.difference,
        low=low,
        high=high,
        p_value=effect.p_value(mixture),
        verdict=verdict,
    )


def decide(arm: str, control: str, comparisons: Sequence[Comparison]) -> Judgement:
    """Judges an arm by its first metric, unless another one got worse."""
    first, *others = comparisons
    harmed = [each for each in comparisons if each.verdict == WORSE]
    if first.low is None:
        few = " and ".join(f"{n:,}" for n in first.units)
        text = f"{control} and {arm} have {few} units with {first.metric}, of {LEAST} needed each"
        return Judgement(arm, OPEN, f"Not enough data yet: {text}.")
    if first.verdict == OPEN and not harmed:
        return Judgement(arm, OPEN, f"No difference found yet: with {arm}, {_between(first)}.")
    if first.verdict == BETTER and not harmed:
        rest = ", and no other metric is known to be worse" if others else ""
        return Judgement(arm, BETTER, f"{arm} is better: {_between(first)}{rest}.")
    return Judgement(arm, WORSE, f"{arm} is worse: {'; '.join(map(_between, harmed))}.")


def _between(comparison: Comparison) -> str:
    """The interval in words."""
    metric, low, high = comparison.metric, comparison.low, comparison.high
    assert low is not None
    assert high is not None
    if low > 0 or high < 0:
        near, far = sorted((abs(low), abs(high)))
        way = "higher" if low > 0 else "lower"
        return f"{metric} is {near:.3g} to {far:.3g} {way} than with the control"
    ends = f"{abs(low):.3g} lower and {high:.3g} higher"
    return f"{metric} is between {ends} than with the control"
