"""Detects drift between served features and the training data.

Drift is measured with the population stability index (PSI) over the training deciles, smoothed by
adding 0.5 to each bin count. Without drift, PSI is approximately ``χ²(B-1) · (1/N + 1/M)``, the
likelihood-ratio statistic for two multinomial samples, so the threshold depends on both sample
sizes. The common rule "PSI > 0.1" has an 85% false positive rate at N = M = 100. A minimum effect
size suppresses alerts for negligible differences in very large windows.

The outer bins are unbounded, so PSI cannot detect values outside the training range. A separate
test counts out-of-range values and unseen categories. For features where rare new categories are
normal, a third test looks for a single frequent new category.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from statistics import NormalDist

import numpy as np
from numpy.typing import NDArray

from tondo.features.errors import BadInput

_MAX_OUTLIER_FRACTION = 0.01
"""The maximum fraction of training values that may fall outside a baseline's limits."""


@dataclass(frozen=True, slots=True)
class Histogram:
    """A histogram in which bin ``i`` covers ``(edges[i-1], edges[i]]``.

    ``missing`` counts nulls and NaN. ``outside`` counts values outside ``(limits[0], limits[1]]``
    (see ``Bins``) and, if ``codes`` is set, unknown codes. ``beyond`` counts only the out-of-range
    values, and ``commonest`` counts the most frequent unknown string. Both are None if they were
    not tracked.
    """

    edges: tuple[float, ...]
    counts: tuple[int, ...]
    missing: int = 0
    limits: tuple[float, float] | None = None
    outside: int = 0
    has_texts: bool = False
    commonest: int | None = None
    codes: tuple[float, ...] = ()
    beyond: int | None = field(default=None, compare=False)

    def __post_init__(self) -> None:
        if len(self.counts) != len(self.edges) + 1:
            raise BadInput(
                f"expected {len(self.edges) + 1} bins for {len(self.edges)} edges, got "
                f"{len(self.counts)}"
            )

    @property
    def present(self) -> int:
        """The number of values that are not missing."""
        return sum(self.counts)

    @property
    def total(self) -> int:
        """The number of values, including missing ones."""
        return self.present + self.missing

    def merge(self, other: Histogram) -> Histogram:
        """Returns the sum of two histograms. Raises BadInput if their edges differ."""
        if other.edges != self.edges:
            raise BadInput("histograms with different edges cannot be merged")
        counts = tuple(a + b for a, b in zip(self.counts, other.counts, strict=True))
        missing_count, out_of_range_count = (
            self.missing + other.missing,
            self.outside + other.outside,
        )
        return replace(
            self,
            counts=counts,
            missing=missing_count,
            outside=out_of_range_count,
            commonest=None,
            beyond=None,
        )

    def count(self, values: NDArray[np.float64]) -> Histogram:
        """Builds a histogram of ``values`` using this histogram's edges and limits."""
        out_of_range_count = None
        if self.codes and self.limits is not None:
            out_of_range_count = int(((values <= self.limits[0]) | (values > self.limits[1])).sum())
            values = np.where(new_code_mask(values, self.codes, self.limits[0]), np.inf, values)
        base_histogram, outside, top_unknown_count = (
            histogram_of(values, self.edges),
            values[:0],
            None,
        )
        if self.limits is not None:
            outside = values[(values <= self.limits[0]) | (values > self.limits[1])]
        if self.has_texts:
            top_unknown_count = int(np.unique(outside, return_counts=True)[1].max(initial=0))
        histogram = replace(self, counts=base_histogram.counts, missing=base_histogram.missing)
        return replace(
            histogram, outside=len(outside), commonest=top_unknown_count, beyond=out_of_range_count
        )


def new_code_mask(
    values: NDArray[np.floating], codes: Sequence[float], lower_limit: float
) -> NDArray[np.bool_]:
    """Returns a mask of unknown codes above the lower limit, which count as out of range."""
    return (values > lower_limit) & ~np.isin(values, codes)


def histogram_of(
    values: Sequence[float | None] | NDArray[np.float64], edges: tuple[float, ...]
) -> Histogram:
    """Builds a histogram with the given bin edges. ``None`` and NaN count as missing."""
    array = np.asarray(values, dtype=np.float64)
    non_nan_values = array[~np.isnan(array)]
    bin_indexes = np.searchsorted(np.asarray(edges), non_nan_values, side="left")
    counts = np.bincount(bin_indexes, minlength=len(edges) + 1)
    return Histogram(edges, tuple(counts.tolist()), int(array.size - non_nan_values.size))


_SMOOTHING = 0.5
_MIN_REPORTED_FRACTION = 0.01
"""The smallest expected fraction of unseen values that messages mention."""


@dataclass(frozen=True, slots=True)
class DriftPolicy:
    """The thresholds for drift.

    ``alpha`` limits the probability of a false alarm in a whole report. Effects below
    ``psi_floor``, ``missing_floor`` and ``outside_floor`` are not reported, and neither are windows
    with fewer than ``min_rows`` rows.
    """

    alpha: float = 0.01
    psi_floor: float = 0.1
    missing_floor: float = 0.05
    min_rows: int = 100
    outside_floor: float = 0.01


@dataclass(frozen=True, slots=True)
class FeatureDrift:
    """The drift statistics of one feature, for all rows or for one ``segment``.

    ``outside`` is the fraction of non-null values that are out of range or unseen categories, and
    ``outside_expected`` is the fraction expected without drift. ``commonest`` is the frequency of
    the most common unseen category. ``beyond`` is the fraction of integer codes outside the
    training range. Statistics that were not tracked are None.
    """

    feature: str
    psi: float
    psi_threshold: float
    missing: float
    missing_reference: float
    missing_threshold: float
    rows: int
    segment: str = ""
    outside: float | None = None
    outside_threshold: float = 1.0
    has_texts: bool = False
    commonest: float | None = None
    commonest_threshold: float = 1.0
    has_codes: bool = False
    outside_expected: float = 0.0
    beyond: float | None = None
    beyond_threshold: float = 1.0

    @property
    def name(self) -> str:
        """The feature name, including the segment if set."""
        return f"{self.feature} of {self.segment}" if self.segment else self.feature

    @property
    def drifted(self) -> bool:
        """Whether the distribution, the missing rate or the range changed beyond a threshold."""
        return self.has_shifted or bool(self.novelty)

    @property
    def has_shifted(self) -> bool:
        """Whether the distribution or the missing rate changed more than the thresholds."""
        return self.psi > self.psi_threshold or self.missing_rate_change > self.missing_threshold

    @property
    def novelty(self) -> str:
        """A summary such as ``8% beyond the training range``, or "" if below the threshold."""
        if self.outside is not None and self.outside > self.outside_threshold:
            description = "new categories" if self.has_texts else "beyond the training range"
            suffix = " or unseen in training" if self.has_codes else ""
            text = f"{100 * self.outside:.3g}% {description}{suffix}"
            if self.outside_expected >= _MIN_REPORTED_FRACTION:
                text += f" ({self.outside_expected:.0%} expected)"
            return text
        if self.commonest is not None and self.commonest > self.commonest_threshold:
            return f"{100 * self.commonest:.3g}% in one new category"
        if self.beyond is not None and self.beyond > self.beyond_threshold:
            return f"{100 * self.beyond:.3g}% beyond the training range"
        return ""

    @property
    def missing_rate_change(self) -> float:
        """The absolute change in the missing value rate."""
        return abs(self.missing - self.missing_reference)


@dataclass(frozen=True, slots=True)
class DriftReport:
    """Drift results by descending PSI. ``skipped`` lists features with too few rows to test."""

    features: tuple[FeatureDrift, ...]
    skipped: tuple[str, ...]
    score_failure: str = ""
    """Why the scores could not be computed, if they could not."""

    @property
    def drifted(self) -> tuple[FeatureDrift, ...]:
        """The features that drifted, largest PSI first."""
        return tuple(feature for feature in self.features if feature.drifted)

    def merge(self, other: DriftReport) -> DriftReport:
        """Combines two reports that cover different features."""
        features = sorted((*self.features, *other.features), key=lambda feature: -feature.psi)
        return replace(self, features=tuple(features), skipped=(*self.skipped, *other.skipped))


def check(
    baseline: Mapping[str, Histogram],
    window: Mapping[str, Histogram],
    policy: DriftPolicy | None = None,
) -> DriftReport:
    """Checks a window's histograms for drift against the baseline. Bin edges must match."""
    return check_segments({"": baseline}, {"": window}, policy)


def check_segments(
    baselines: Mapping[str, Mapping[str, Histogram]],
    windows: Mapping[str, Mapping[str, Histogram]],
    policy: DriftPolicy | None = None,
) -> DriftReport:
    """Checks each segment for drift against its own baseline; ``""`` means all rows.

    ``alpha`` limits the false alarms of the whole report, however many segments there are.
    """
    policy = policy or DriftPolicy()
    pairs = [(segment, name) for segment, histograms in baselines.items() for name in histograms]
    testable_pairs = [
        (s, n) for s, n in pairs if _has_enough_rows(windows.get(s, {}).get(n), policy)
    ]
    # The checks of all features and segments share alpha, so it holds for the report (Bonferroni).
    references = [baselines[segment][name] for segment, name in testable_pairs]
    check_count = sum(
        2 + (reference.limits is not None) + reference.has_texts + bool(reference.codes)
        for reference in references
    )
    alpha = policy.alpha / max(1, check_count)
    features = [
        _measure_drift(
            (name, segment), baselines[segment][name], windows[segment][name], alpha, policy
        )
        for segment, name in testable_pairs
    ]
    features.sort(key=lambda feature: -feature.psi)
    skipped_names = dict.fromkeys(s or n for s, n in pairs if (s, n) not in set(testable_pairs))
    return DriftReport(tuple(features), tuple(skipped_names))


def psi(reference: Histogram, window: Histogram) -> float:
    """Returns the smoothed population stability index of two histograms with equal edges."""
    bin_count = len(reference.counts)
    p_total = reference.present + _SMOOTHING * bin_count
    q_total = window.present + _SMOOTHING * bin_count
    return sum(
        _psi_term((p + _SMOOTHING) / p_total, (q + _SMOOTHING) / q_total)
        for p, q in zip(reference.counts, window.counts, strict=True)
    )


def psi_threshold(reference: Histogram, window: Histogram, alpha: float) -> float:
    """Returns the critical PSI value at significance level ``alpha``."""
    if not reference.present or not window.present:
        return math.inf
    critical_value = chi_square_quantile(alpha, len(reference.counts) - 1)
    return critical_value * (1 / reference.present + 1 / window.present)


def chi_square_quantile(alpha: float, degrees: int) -> float:
    """Returns the χ² critical value for the upper-tail probability ``alpha``."""
    from scipy.special import chdtri  # here, so that a replica does not load SciPy

    return float(chdtri(degrees, alpha)) if degrees > 0 else 0.0


def _has_enough_rows(window: Histogram | None, policy: DriftPolicy) -> bool:
    return window is not None and window.total >= policy.min_rows


def _measure_drift(
    key: tuple[str, str], reference: Histogram, window: Histogram, alpha: float, policy: DriftPolicy
) -> FeatureDrift:
    top_unknown_count = window.commonest if reference.has_texts else None
    missing_floor = _min_missing_rate_change(reference, window, alpha, policy)
    # Rare codes raise the expected share of new values, but not of those past the range.
    outlier_count = min(reference.outside, math.ceil(_MAX_OUTLIER_FRACTION * reference.present))
    range_reference = replace(reference, codes=(), outside=outlier_count)
    return FeatureDrift(
        feature=key[0],
        segment=key[1],
        psi=psi(reference, window),
        psi_threshold=max(psi_threshold(reference, window, alpha), policy.psi_floor),
        missing=_missing_rate(window),
        missing_reference=_missing_rate(reference),
        missing_threshold=max(_missing_rate_threshold(reference, window, alpha), missing_floor),
        rows=window.total,
        outside=None if reference.limits is None else window.outside / max(1, window.present),
        outside_threshold=_out_of_range_threshold(reference, window, alpha, policy.outside_floor),
        outside_expected=reference.outside / max(1, reference.present),
        has_texts=reference.has_texts,
        has_codes=bool(reference.codes),
        beyond=None if window.beyond is None else window.beyond / max(1, window.present),
        beyond_threshold=_out_of_range_threshold(
            range_reference, window, alpha, policy.outside_floor
        ),
        commonest=None if top_unknown_count is None else top_unknown_count / max(1, window.present),
        commonest_threshold=_new_category_threshold(reference, window, alpha, policy.outside_floor),
    )


def _new_category_threshold(
    reference: Histogram, window: Histogram, alpha: float, floor: float
) -> float:
    """Returns the frequency that an unknown category exceeds with probability ``alpha``."""
    if not reference.has_texts or not reference.present or not window.present:
        return 1.0
    rows = reference.commonest or 0
    expected_rate = min(1.0, (rows + 3) / reference.present)
    error = math.sqrt(1 / reference.present + 1 / window.present) / 2
    # At most 1 / expected texts can be that frequent, and they share alpha.
    return max(
        _upper_bound(expected_rate, error, alpha * expected_rate), rows / reference.present + floor
    )


def _upper_bound(fraction: float, error: float, alpha: float) -> float:
    """Returns an upper confidence bound for a proportion, using the arcsine transform."""
    angle = math.asin(math.sqrt(fraction)) - NormalDist().inv_cdf(alpha) * error
    return math.sin(min(angle, math.pi / 2)) ** 2


def _out_of_range_threshold(
    reference: Histogram, window: Histogram, alpha: float, floor: float
) -> float:
    """Returns the critical fraction of out-of-range values at significance level ``alpha``.

    On average, 2 / (N + 1) of any distribution falls outside the range of N samples. Fractions are
    compared after a variance-stabilizing arcsine transform. Using 3 instead of 2 compensates for
    the transform's error at small counts.
    """
    if not reference.present or not window.present:
        return 1.0
    expected_rate = min(1.0, (reference.outside + 3) / reference.present)
    error = math.sqrt(1 / reference.present + 1 / window.present) / 2
    if reference.has_texts or reference.codes:  # its estimate counts rare values in pairs
        error *= math.sqrt(2)
    return max(
        _upper_bound(expected_rate, error, alpha), reference.outside / reference.present + floor
    )


def _min_missing_rate_change(
    reference: Histogram, window: Histogram, alpha: float, policy: DriftPolicy
) -> float:
    """Returns the smallest change in the missing rate that is reported as drift.

    If the training data had few or no missing values, a doubling of the rate is enough. The normal
    approximation is unreliable for small counts, so the rate must also exceed the arcsine bound.
    """
    if not reference.present:  # every value is then one that training never had
        return min(policy.missing_floor, policy.outside_floor)
    error = math.sqrt(1 / reference.total + 1 / window.total) / 2
    expected_rate = min(1.0, (reference.missing + 3) / reference.total)
    noise_margin = _upper_bound(expected_rate, error, alpha) - _missing_rate(reference)
    return min(
        policy.missing_floor, max(policy.outside_floor, _missing_rate(reference), noise_margin)
    )


def _missing_rate_threshold(reference: Histogram, window: Histogram, alpha: float) -> float:
    pooled_rate = (reference.missing + window.missing) / max(1, reference.total + window.total)
    error = math.sqrt(
        pooled_rate * (1 - pooled_rate) * (1 / max(1, reference.total) + 1 / window.total)
    )
    return NormalDist().inv_cdf(1 - alpha / 2) * error


def _missing_rate(histogram: Histogram) -> float:
    return histogram.missing / histogram.total if histogram.total else 0.0


def _psi_term(p: float, q: float) -> float:
    return (p - q) * math.log(p / q)
