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
BROKEN_BELOW = 0.0001
"""The sample ratio below which arms are not compared. It allows for looking again every day."""
_PRECISION = 1e-12
"""The least standard error, as a share of the mean. Smaller ones are those of rounding."""
_ROUNDS = 30


@dataclass(frozen=True, slots=True)
class Effect:
    """The estimated difference of an arm from the control, with its standard error.

    ``units`` are those of both arms together, or the pairs.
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
        """The differences that the data do not rule out, however often one has looked."""
        half = self.error * float(reach(self.units, mixture, alpha))
        return self.difference - half, self.difference + half


def mixture_for(units: int, alpha: float) -> float:
    """The mixture whose intervals are narrowest after so many units.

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
    grown = 1 + units * mixture
    inverse = np.sqrt(grown) * np.exp(-(score**2) / 2 * (1 - 1 / grown))
    return np.asarray(np.minimum(inverse, 1))


def reach(units: Floats | float, mixture: float, alpha: float) -> Floats:
    """By how many standard errors the interval extends to each side of the estimate.

    It excludes zero exactly when the p-value is below ``alpha``.
    """
    grown = 1 + units * mixture
    return np.asarray(np.sqrt(np.log(grown / alpha**2) / (1 - 1 / grown)))


def shared_alpha(p_values: Sequence[float], alpha: float) -> float:
    """The level for each of several tests, so that few of the differences found are false.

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
    total, whole = sum(units), sum(shares)
    if not total:
        return 1.0
    expected = [total * share / whole for share in shares]
    distance = sum((n - m) ** 2 / m for n, m in zip(units, expected, strict=True))
    return chi_square_survival(distance, len(units) - 1)


def unit_means(unit: Ints, values: Floats) -> tuple[Ints, Floats]:
    """The units that have a value, and the mean of each one's values; NaN is no value.

    The requests of one unit are not independent of each other, whereas units are.
    """
    known = ~np.isnan(values)
    units, place = np.unique(unit[known], return_inverse=True)
    return units, np.bincount(place, values[known]) / np.bincount(place)


def mean_of(values: Floats, weights: Floats | None = None) -> tuple[float, float]:
    """The mean of at least two units, and its standard error.

    If the share of an arm has changed, each unit has the ``weight`` of one by the share at its time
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
    other, its_error = mean_of(treated, weights[1])
    units = len(control) + len(treated)
    return Effect(mean, other - mean, float(np.hypot(error, its_error)), units)


def paired_difference(control: Floats, treated: Floats) -> Effect:
    """Compares two versions that answered the same requests, unit by unit.

    What makes a unit easy or hard for both of them cancels out, so that small differences show.
    """
    apart = treated - control
    mean, error = float(np.mean(control)), float(np.std(apart, ddof=1) / np.sqrt(len(apart)))
    return Effect(mean, float(np.mean(apart)), max(error, _PRECISION * abs(mean)), len(apart))


def adjusted(
    control: Floats, treated: Floats, before: tuple[Floats, Floats]
) -> tuple[Floats, Floats]:
    """Removes from each value what was already to be expected from the time ``before``.

    CUPED (Deng, Xu, Kohavi and Walker 2013): ``y - θ (x - mean x)`` with ``θ = cov(x, y) / var x``
    has the same expected difference, and a variance that is smaller by the squared correlation. NaN
    is an unknown ``x`` and changes nothing.
    """
    known = np.concatenate(before)
    middle = np.nanmean(known) if not np.isnan(known).all() else 0.0
    x0, x1 = (np.where(np.isnan(x), 0.0, x - middle) for x in before)
    # Deviations from each arm's own mean, so that the effect does not count as correlation.
    apart = [(x - x.mean(), y - y.mean()) for x, y in ((x0, control), (x1, treated))]
    spread = sum(float(x @ x) for x, _ in apart)
    slope = sum(float(x @ y) for x, y in apart) / spread if spread else 0.0
    return control - slope * x0, treated - slope * x1
