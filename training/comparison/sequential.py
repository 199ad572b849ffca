"""Sequential statistics for experiments: effect sizes, p-values and confidence intervals.

P-values and intervals remain valid under continuous monitoring. They invert the mixture sequential
probability ratio test (mSPRT) with a normal mixture (Robbins 1970; Johari, Pekelis and Walsh,
"Always valid inference"). With estimated variances, the guarantee is asymptotic (Waudby-Smith et
al., "Time-uniform central limit theory and asymptotic confidence sequences").

``score`` is a z-score. ``mixture`` is the mixing variance relative to the data's variance, and must
be chosen before looking at the data.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

Floats = npt.NDArray[np.float64]
Ints = npt.NDArray[np.int64]
SAMPLE_RATIO_ALPHA = 0.0001
"""Significance level of the sample ratio mismatch test, set low to allow for daily checks."""
_MIN_RELATIVE_ERROR = 1e-12
"""The minimum standard error relative to the mean. Anything smaller is rounding noise."""
_ITERATIONS = 30


@dataclass(frozen=True, slots=True)
class Effect:
    """An arm's estimated treatment effect and its standard error.

    ``units`` is the number of units in both arms, or the number of pairs.
    """

    control: float
    difference: float
    error: float
    units: int

    def p_value(self, mixture: float) -> float:
        """Returns the always-valid p-value for the null hypothesis of no effect."""
        if not self.error:
            return 1.0 if not self.difference else 0.0
        return float(p_values(self.difference / self.error, self.units, mixture))

    def interval(self, mixture: float, alpha: float) -> tuple[float, float]:
        """Returns the always-valid confidence interval of the difference."""
        margin = self.error * float(interval_half_width(self.units, mixture, alpha))
        return self.difference - margin, self.difference + margin


def optimal_mixture(units: int, alpha: float) -> float:
    """Returns the mixture variance that gives the narrowest intervals at this sample size.

    With ``x = units · mixture``, the width has its minimum where ``x = ln((1 + x) / α²)``.
    """
    x = 1.0
    for _ in range(_ITERATIONS):
        x = math.log1p(x) - 2 * math.log(alpha)
    return x / units


def p_values(z_score: Floats | float, units: Floats | float, mixture: float) -> Floats:
    """Returns always-valid p-values: the inverse likelihood ratio, capped at 1.

    Under the null hypothesis, the probability of ever falling below ``α`` is at most ``α``.
    """
    scale = 1 + units * mixture
    inverse_ratio = np.sqrt(scale) * np.exp(-(z_score**2) / 2 * (1 - 1 / scale))
    return np.asarray(np.minimum(inverse_ratio, 1))


def interval_half_width(units: Floats | float, mixture: float, alpha: float) -> Floats:
    """Returns the interval's half-width in standard errors.

    The interval excludes zero exactly when the p-value is below ``alpha``.
    """
    scale = 1 + units * mixture
    return np.asarray(np.sqrt(np.log(scale / alpha**2) / (1 - 1 / scale)))


def fdr_threshold(p_values: Sequence[float], alpha: float) -> float:
    """Returns the per-test significance level that limits the false discovery rate to ``alpha``.

    Uses the Benjamini-Hochberg procedure (1995). Intervals at this level also control the false
    coverage rate (Benjamini and Yekutieli 2005). Both guarantees hold for correlated metrics,
    because the p-values are inverse likelihood ratios (Wang and Ramdas 2022; Xu, Wang and Ramdas
    2022).
    """
    count = len(p_values)
    discoveries = [k for k, p in enumerate(sorted(p_values), 1) if p <= alpha * k / count]
    return alpha * max(discoveries, default=1) / max(count, 1)


def chi_square_p_value(unit_counts: Sequence[int], fractions: Sequence[float]) -> float:
    """Returns the p-value of Pearson's χ² test for sample ratio mismatch.

    A very small value indicates broken assignment or logging, which invalidates the experiment.
    """
    from scipy.special import chdtrc  # here, so that other commands start without SciPy

    total, total_fraction = sum(unit_counts), sum(fractions)
    if not total:
        return 1.0
    expected_counts = [total * fraction / total_fraction for fraction in fractions]
    chi_square = sum((n - m) ** 2 / m for n, m in zip(unit_counts, expected_counts, strict=True))
    return float(chdtrc(len(unit_counts) - 1, chi_square))


def unit_means(unit_ids: Ints, values: Floats) -> tuple[Ints, Floats]:
    """Returns the units that have values and the mean for each, ignoring NaN.

    Averaging per unit gives independent samples, since requests from one unit are correlated.
    """
    is_valid = ~np.isnan(values)
    units, index = np.unique(unit_ids[is_valid], return_inverse=True)
    return units, np.bincount(index, values[is_valid]) / np.bincount(index)


def mean_and_error(values: Floats, weights: Floats | None = None) -> tuple[float, float]:
    """Returns the mean and its standard error. Requires at least two values.

    If the traffic split changed, pass each unit's inverse assignment probability as ``weights``
    (self-normalized inverse propensity scoring). Without weights, an arm that received more traffic
    on good days would look better than it is.
    """
    weights = np.ones(len(values)) if weights is None else weights
    total, count = float(weights.sum()), len(values)
    mean = float(weights @ values) / total
    sum_of_squares = float(np.sum((weights * (values - mean)) ** 2)) * count / (count - 1)
    return mean, max(float(np.sqrt(sum_of_squares)) / total, _MIN_RELATIVE_ERROR * abs(mean))


def difference_in_means(
    control: Floats, treatment: Floats, weights: tuple[Floats | None, Floats | None] = (None, None)
) -> Effect:
    """Compares the means of two arms."""
    mean, error = mean_and_error(control, weights[0])
    treatment_mean, treatment_error = mean_and_error(treatment, weights[1])
    unit_count = len(control) + len(treatment)
    return Effect(mean, treatment_mean - mean, float(np.hypot(error, treatment_error)), unit_count)


def paired_difference(control: Floats, treatment: Floats) -> Effect:
    """Compares two versions that scored the same requests, unit by unit.

    Pairing removes between-unit variance, which makes small effects detectable.
    """
    deltas = treatment - control
    mean, error = float(np.mean(control)), float(np.std(deltas, ddof=1) / np.sqrt(len(deltas)))
    return Effect(
        mean, float(np.mean(deltas)), max(error, _MIN_RELATIVE_ERROR * abs(mean)), len(deltas)
    )


def apply_cuped(
    control: Floats, treatment: Floats, pre_period: tuple[Floats, Floats]
) -> tuple[Floats, Floats]:
    """Reduces variance using each unit's pre-experiment value in ``pre_period``.

    CUPED (Deng, Xu, Kohavi and Walker 2013): ``y - θ (x - mean x)`` with ``θ = cov(x, y) / var x``
    has the same expected difference, and a variance that is smaller by the squared correlation. NaN
    marks a missing ``x``, and that unit is not adjusted.
    """
    covariate = np.concatenate(pre_period)
    center = np.nanmean(covariate) if not np.isnan(covariate).all() else 0.0
    x0, x1 = (np.where(np.isnan(x), 0.0, x - center) for x in pre_period)
    # Deviations from each arm's own mean, so that the effect does not count as correlation.
    deviations = [(x - x.mean(), y - y.mean()) for x, y in ((x0, control), (x1, treatment))]
    sum_of_squares = sum(float(x @ x) for x, _ in deviations)
    slope = sum(float(x @ y) for x, y in deviations) / sum_of_squares if sum_of_squares else 0.0
    return control - slope * x0, treatment - slope * x1
