"""Histograms of the training data, used as the baseline for drift monitoring.

The edges are quantiles of the training data. Bin ``i`` holds ``(edges[i-1], edges[i]]``.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import DamagedData
from tondo.training.package.arrays import Floats
from tondo.training.package.columns import OTHER_CATEGORY, as_floats, input_values

_DECILES = np.arange(1, 10) / 10
_MIN_BIN_FRACTION = 0.01
"""The minimum fraction of rows that a category needs to get its own bin."""
_MIN_BIN_SIZE = 20
"""The minimum number of values per bin. Below this, a category may look frequent by chance."""
_RANGE_MARGIN = 0.04
"""Each end of the range is extended by this fraction of its distance from the median."""
_RELATIVE_PRECISION = 1e-6
"""The relative tolerance for rounding errors at the range limits."""
_MAX_OUTLIER_FRACTION, _MIN_OUTLIER_GAP = 0.005, 2
"""The maximum outlier fraction at each end, and the minimum gap relative to the inlier range."""
_MAX_CODES, _ROWS_PER_CODE = 256, 10
_MAX_NEW_CODE_RATE = 0.05
"""The maximum rate of new values for an integer column to count as categorical."""
_MAX_FLOAT64 = float(np.finfo(np.float64).max)
RangeLimits = tuple[float, float]


@dataclass(frozen=True, slots=True)
class Bins:
    """A histogram whose first and last bins are open-ended.

    Packages from earlier releases have no limits and count unknown categories as missing.

    Attributes:
        missing: The number of null and NaN values.
        limits: The training range ``(low, high]``. Values outside this range count as unseen.
        has_texts: Whether values are category codes, so that unseen values are unknown categories.
        codes: The distinct integers seen in training, if there are few. Other values are unseen.
        outside: The expected number of unseen values in a new sample of the same size.
        commonest: The count of the most frequent unknown category.
    """

    edges: tuple[float, ...]
    counts: tuple[int, ...]
    missing: int = 0
    limits: RangeLimits | None = None
    outside: int = 0
    has_texts: bool = False
    commonest: int = 0
    codes: tuple[float, ...] = ()


@dataclass(frozen=True, slots=True)
class Baseline:
    """Histograms of the training features and of the model's scores.

    ``scores`` has one histogram per named output, or one named "" for a scalar output. Scores come
    from the validation split, because a model is more confident on its training rows than on new
    ones.
    """

    features: Mapping[str, Bins]
    scores: Mapping[str, Bins]

    def data(self) -> dict[str, Any]:
        """Serializes the baseline to JSON data for ``parse_baseline``."""
        data = asdict(self)
        scores = data.pop("scores")
        for bins in (*data["features"].values(), *scores.values()):
            if not bins["codes"]:
                del bins["codes"]
        return {**data, "score": scores[""]} if "" in scores else {**data, "scores": scores}


def parse_baseline(data: Mapping[str, Any]) -> Baseline:
    """Parses the result of ``Baseline.data``. Raises DamagedData if it is invalid."""
    try:
        features = {name: _parse_bins(bins) for name, bins in data["features"].items()}
        scores = data["scores"] if "scores" in data else {"": data["score"]}
        return Baseline(features, {name: _parse_bins(bins) for name, bins in scores.items()})
    except (KeyError, TypeError, AttributeError) as error:
        raise DamagedData(f"invalid stored baseline: {error}") from error


def _parse_bins(data: Mapping[str, Any]) -> Bins:
    bins = Bins(tuple(data["edges"]), tuple(data["counts"]), data["missing"])
    if (limits := data.get("limits")) is None:
        return bins
    bins = replace(bins, limits=tuple(limits), outside=data["outside"], has_texts=data["has_texts"])
    bins = replace(bins, codes=tuple(data.get("codes", ())))
    return replace(bins, commonest=data.get("commonest", bins.outside if bins.has_texts else 0))


def bins_of(values: npt.ArrayLike) -> Bins:
    """Builds a numeric histogram with range limits and at most ten non-empty bins."""
    array = np.asarray(values, dtype=np.float64)
    valid_values = array[~np.isnan(array)]
    finite_values = np.sort(valid_values[np.isfinite(valid_values)])
    inliers = _drop_outliers(finite_values)
    edges = _compute_edges(inliers) if inliers.size else np.empty(0)
    ends = finite_values.searchsorted(edges, "right") + np.count_nonzero(valid_values == -np.inf)
    counts = np.diff(ends, prepend=0, append=len(valid_values))
    bins = Bins(tuple(edges.tolist()), tuple(counts.tolist()), len(array) - len(valid_values))
    if not inliers.size:
        return bins
    return replace(bins, limits=_compute_limits(inliers), outside=len(valid_values) - len(inliers))


def with_codes(bins: Bins, values: Floats, *, is_float: bool = False) -> Bins:
    """Adds the distinct values to a histogram if they look like codes, such as store IDs.

    ``values`` must be in time order. The fraction of new codes in the last quarter estimates how
    many to expect in later rows. With ``is_float``, new values can also fall between adjacent
    integers.
    """
    valid_values = values[~np.isnan(values)]
    codes, counts = np.unique(valid_values, return_counts=True)
    is_low_cardinality = len(codes) <= min(_MAX_CODES, len(valid_values) / _ROWS_PER_CODE)
    if (
        bins.limits is None
        or not is_low_cardinality
        or not np.isfinite(codes).all()
        or (codes % 1).any()
    ):
        return bins
    low, high = bins.limits
    is_dense = math.floor(high) - math.floor(low) == ((codes > low) & (codes <= high)).sum()
    if is_dense and not (is_float and len(codes) > 1):
        return bins  # the limits already exclude every other integer
    codes, first_indexes = np.unique(valid_values, return_index=True)  # which is much slower
    cutoff = len(valid_values) * 3 // 4
    new_fraction = counts[first_indexes >= cutoff].sum() / (len(valid_values) - cutoff)
    if new_fraction > _MAX_NEW_CODE_RATE:
        return bins
    expected_new_count = max(
        round(new_fraction * len(valid_values)), int(counts[counts <= 2].sum())
    )
    return replace(bins, codes=tuple(codes.tolist()), outside=max(bins.outside, expected_new_count))


def _drop_outliers(sorted_values: Floats) -> Floats:
    """Removes extreme outliers, which would widen the range and hide drift."""
    max_outliers = int(_MAX_OUTLIER_FRACTION * len(sorted_values))
    if not max_outliers:
        return sorted_values

    def count_outliers(values: Floats) -> int:
        """Counts the outliers at the upper end of sorted values."""
        tail = values[-max_outliers - 1 :]
        with np.errstate(over="ignore"):
            ranges = tail[:-1] - values[max_outliers]
            gaps = np.flatnonzero((ranges > 0) & (np.diff(tail) > _MIN_OUTLIER_GAP * ranges))
        return max_outliers - int(gaps[0]) if gaps.size else 0

    return sorted_values[
        count_outliers(-sorted_values[::-1]) : len(sorted_values) - count_outliers(sorted_values)
    ]


def _compute_edges(values: Floats) -> Floats:
    """Computes bin edges from deciles, redistributing duplicate edges over the other values.

    Without this, a skewed column, such as one that is mostly zero, would collapse into a single
    bin.
    """
    distinct_values, counts = np.unique(values, return_counts=True)
    deciles = np.quantile(values, _DECILES, method="inverted_cdf")
    edges = set(deciles[deciles < distinct_values[-1]].tolist())
    frequent_indexes = np.flatnonzero(counts * (len(_DECILES) + 1) > len(values))
    for previous_value in distinct_values[
        frequent_indexes[frequent_indexes > 0] - 1
    ].tolist():  # separates it from smaller ones
        if len(edges) < len(_DECILES):
            edges.add(previous_value)
    infrequent_values = values[~np.isin(values, distinct_values[frequent_indexes])]
    bin_count = min(len(_DECILES) - len(edges) + 1, len(infrequent_values) // _MIN_BIN_SIZE)
    if bin_count > 1:
        extra_edges = np.quantile(
            infrequent_values, np.arange(1, bin_count) / bin_count, method="inverted_cdf"
        )
        edges.update(extra_edges[extra_edges < distinct_values[-1]].tolist())
    return np.array(sorted(edges), np.float64)


def _compute_limits(sorted_values: Floats) -> RangeLimits:
    """Returns the padded value range. The padding does not extend across zero."""
    low, median, high = sorted_values[[0, len(sorted_values) // 2, -1]].tolist()
    tolerance = min(_RELATIVE_PRECISION * max(abs(low), abs(high), _RELATIVE_PRECISION), 0.5)
    lower_margin = min(_RANGE_MARGIN * median - _RANGE_MARGIN * low, low if low >= 0 else math.inf)
    upper_margin = min(
        _RANGE_MARGIN * high - _RANGE_MARGIN * median, -high if high <= 0 else math.inf
    )
    lower_limit = min(low - max(lower_margin, tolerance), math.nextafter(low, -math.inf))
    return max(lower_limit, -_MAX_FLOAT64), min(high + max(upper_margin, tolerance), _MAX_FLOAT64)


def text_bins(
    strings: pa.ChunkedArray, categories: tuple[str, ...], edges: tuple[float, ...] | None = None
) -> Bins:
    """Builds a histogram of strings. Unknown strings count as out of range, not as missing."""
    known_categories, codes = _known_categories(categories), text_codes(strings, categories)
    bins = category_bins(np.minimum(codes, len(known_categories)))
    if edges is not None:
        counts = np.bincount(np.searchsorted(edges, codes[~np.isnan(codes)]), None, len(edges) + 1)
        bins = replace(bins, edges=edges, counts=tuple(counts.tolist()))
    frequencies = pc.value_counts(strings.drop_null())
    rows = np.asarray(frequencies.field("counts"))
    is_known = np.asarray(
        pc.is_in(frequencies.field("values"), pa.array(known_categories, strings.type))
    )
    # Leave-one-out, as in the Good-Turing estimate: without one of its rows, a text that barely
    # made it into the categories would be unknown. New rows have that many more unknown texts.
    cutoff = min(rows[~is_known].max(initial=1), rows[is_known].min(initial=len(strings)))
    unseen_count = int(rows[~is_known | (rows <= cutoff + 1)].sum())
    limits, max_unknown_count = (
        (-0.5, len(known_categories) - 0.5),
        int(rows[~is_known].max(initial=0)),
    )
    return replace(
        bins, limits=limits, outside=unseen_count, has_texts=True, commonest=max_unknown_count
    )


def text_codes(strings: pa.ChunkedArray, categories: tuple[str, ...]) -> Floats:
    """Returns each string's category index; unknown strings get distinct, higher indexes."""
    known_categories, distinct_strings = (
        pa.array(_known_categories(categories), strings.type),
        pc.unique(strings).drop_null(),
    )
    unknown_strings = distinct_strings.filter(
        pc.invert(pc.is_in(distinct_strings, known_categories))
    )
    return as_floats(pc.index_in(strings, pa.concat_arrays([known_categories, unknown_strings])))


def _known_categories(categories: tuple[str, ...]) -> tuple[str, ...]:
    return categories[:-1] if categories[-1:] == (OTHER_CATEGORY,) else categories


def values_for_binning(
    rows: pa.Table, name: str, categories: tuple[str, ...] | None, has_texts: bool
) -> Floats:
    """Returns an output's values for binning. Without ``has_texts``, unknown strings are NaN."""
    if categories is not None and has_texts:
        return text_codes(rows.column(name), categories)
    return input_values(rows, name, categories)


def category_bins(codes: Floats) -> Bins:
    """Builds a histogram with one bin per frequent category and one for all others.

    More frequent categories have lower codes. Bins for rare categories would only raise the drift
    threshold, which grows with the number of bins.
    """
    valid_codes = codes[~np.isnan(codes)]
    rows = np.bincount(valid_codes.astype(np.int64))
    frequent_count = (rows >= max(_MIN_BIN_FRACTION * valid_codes.size, _MIN_BIN_SIZE)).sum()
    edges = np.arange(min(int(frequent_count), len(rows) - 1), dtype=np.float64)
    counts = np.bincount(np.searchsorted(edges, valid_codes), minlength=len(edges) + 1)
    return Bins(tuple(edges.tolist()), tuple(counts.tolist()), len(codes) - len(valid_codes))
