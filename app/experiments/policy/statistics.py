"""The statistics of experiments: effects, p-values and intervals, for one metric or several.

P-values and intervals hold however often one looks at a running experiment. They invert the mixture
sequential probability ratio test (mSPRT) with a normal mixture (Robbins 1970; Johari, Pekelis and
Walsh, "Always valid inference"). With variances estimated from the data they hold asymptotically
(Waudby-Smith et al., "Time-uniform central limit theory and asymptotic confidence sequences").

A ``score`` is an estimate divided by its standard error. ``mixture`` is the variance of the mixture
in units of the data's own, and has to be chosen before the data are seen.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from tondo.serving.monitoring.drift import chi_square_survival

Floats = npt.NDArray[np.float64]
Ints = npt.NDArray[np.int64]
SAMPLE_RATIO_ALPHA = 0.0001
"""The sample ratio p-value below which arms are not compared. Low enough for daily checks."""
_PRECISION = 1e-12
"""The minimum standard error relative to the mean. Anything smaller is rounding noise."""
_ROUNDS = 30


@dataclass(frozen=True, slots=True)
class Effect:
    """The estimated difference of an arm from the control, with its standard error.

    ``units`` is the number of units in both arms, or the number of pairs.
    """

    control: float
    difference: float
    error: float
    units: int

    def p_value(self, mixture: float) -> float:
        """The always-valid p-value of no difference."""
        if not self.error:
            return 1.0 if not self.difference else 0.0
        return float(p_values(self.difference / self.error, self.units, mixture))

    def interval(self, mixture: float, alpha: float) -> tuple[float, float]:
        """Returns the always-valid confidence interval of the difference."""
        half = self.error * float(half_width(self.units, mixture, alpha))
        return self.difference - half, self.difference + half


def mixture_for(units: int, alpha: float) -> float:
    """Returns the mixture variance that gives the narrowest intervals at this sample size.

    With ``x = units · mixture``, the width has its minimum where ``x = ln((1 + x) / α²)``.
    """
    x = 1.0
    for _ in range(_ROUNDS):
        x = math.log1p(x) - 2 * math.log(alpha)
    return x / units


def p_values(score: Floats | float, units: Floats | float, mixture: float) -> Floats:
    """The inverse likelihood ratio, at most 1.

    If there is no difference, it ever falls below ``α`` with a probability of at most ``α``.
    """
    scale = 1 + units * mixture
    inverse = np.sqrt(scale) * np.exp(-(score**2) / 2 * (1 - 1 / scale))
    return np.asarray(np.minimum(inverse, 1))


def half_width(units: Floats | float, mixture: float, alpha: float) -> Floats:
    """Returns the interval's half-width in standard errors.

    It excludes zero exactly when the p-value is below ``alpha``.
    """
    scale = 1 + units * mixture
    return np.asarray(np.sqrt(np.log(scale / alpha**2) / (1 - 1 / scale)))


def shared_alpha(p_values: Sequence[float], alpha: float) -> float:
    """Returns the per-test significance level that controls the false discovery rate.

    A p-value at or below it is a discovery of Benjamini and Hochberg's procedure (1995): at most a
    share ``alpha`` of these is false on average. Intervals of the same level are wrong just as
    rarely (Benjamini and Yekutieli 2005). Both hold for metrics that depend on each other, since
    the p-values are inverse likelihood ratios (Wang and Ramdas 2022; Xu, Wang and Ramdas 2022).
    """
    count = len(p_values)
    discoveries = [k for k, p in enumerate(sorted(p_values), 1) if p <= alpha * k / count]
    return alpha * max(discoveries, default=1) / max(count, 1)


def sample_ratio(units: Sequence[int], shares: Sequence[float]) -> float:
    """The probability of counts at least this far from the shares, by Pearson's χ² test.

    If it is tiny, the assignment or the log is broken, and no comparison of the arms is valid.
    """
    total, total_share = sum(units), sum(shares)
    if not total:
        return 1.0
    expected = [total * share / total_share for share in shares]
    distance = sum((n - m) ** 2 / m for n, m in zip(units, expected, strict=True))
    return chi_square_survival(distance, len(units) - 1)


def unit_means(unit: Ints, values: Floats) -> tuple[Ints, Floats]:
    """Returns the units that have values and the mean for each, ignoring NaN.

    The requests of one unit are not independent of each other, whereas units are.
    """
    is_valid = ~np.isnan(values)
    units, index = np.unique(unit[is_valid], return_inverse=True)
    return units, np.bincount(index, values[is_valid]) / np.bincount(index)


def mean_of(values: Floats, weights: Floats | None = None) -> tuple[float, float]:
    """The mean of at least two units, and its standard error.

    If the share of an arm has changed, each unit is weighted by the inverse of its share then
    (self-normalized inverse propensity scoring). Otherwise, an arm that got more units on good days
    would seem better.
    """
    weights = np.ones(len(values)) if weights is None else weights
    total, count = float(weights.sum()), len(values)
    mean = float(weights @ values) / total
    spread = float(np.sum((weights * (values - mean)) ** 2)) * count / (count - 1)
    return mean, max(float(np.sqrt(spread)) / total, _PRECISION * abs(mean))


def difference(
    control: Floats, treated: Floats, weights: tuple[Floats | None, Floats | None] = (None, None)
) -> Effect:
    """Compares the means of two arms."""
    mean, error = mean_of(control, weights[0])
    treated_mean, treated_error = mean_of(treated, weights[1])
    units = len(control) + len(treated)
    return Effect(mean, treated_mean - mean, float(np.hypot(error, treated_error)), units)


def paired_difference(control: Floats, treated: Floats) -> Effect:
    """Compares two versions that scored the same requests, unit by unit.

    What makes a unit easy or hard for both of them cancels out, so that small differences show.
    """
    deltas = treated - control
    mean, error = float(np.mean(control)), float(np.std(deltas, ddof=1) / np.sqrt(len(deltas)))
    return Effect(mean, float(np.mean(deltas)), max(error, _PRECISION * abs(mean)), len(deltas))


def apply_cuped(
    control: Floats, treated: Floats, before: tuple[Floats, Floats]
) -> tuple[Floats, Floats]:
    """Reduces variance using each unit's pre-experiment value in ``before``.

    CUPED (Deng, Xu, Kohavi and Walker 2013): ``y - θ (x - mean x)`` with ``θ = cov(x, y) / var x``
    has the same expected difference, and a variance that is smaller by the squared correlation. NaN
    is an unknown ``x`` and changes nothing.
    """
    covariate = np.concatenate(before)
    center = np.nanmean(covariate) if not np.isnan(covariate).all() else 0.0
    x0, x1 = (np.where(np.isnan(x), 0.0, x - center) for x in before)
    # Deviations from each arm's own mean, so that the effect does not count as correlation.
    deviations = [(x - x.mean(), y - y.mean()) for x, y in ((x0, control), (x1, treated))]
    spread = sum(float(x @ x) for x, _ in deviations)
    slope = sum(float(x @ y) for x, y in deviations) / spread if spread else 0.0
    return control - slope * x0, treated - slope * x1
