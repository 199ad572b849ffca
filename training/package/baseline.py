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
from tondo.training.package.columns import OTHER, as_floats, input_values

_DECILES = np.arange(1, 10) / 10
_MIN_BIN_FRACTION = 0.01
"""The minimum fraction of rows that a category needs to get its own bin."""
_MIN_BIN_SIZE = 20
"""The minimum number of values per bin. Below this, a category may look frequent by chance."""
_MARGIN = 0.04
"""Each end of the range is extended by this fraction of its distance from the median."""
_PRECISION = 1e-6
"""The relative tolerance for rounding errors at the range limits."""
_MAX_OUTLIER_FRACTION, _MIN_OUTLIER_GAP = 0.005, 2
"""The maximum outlier fraction at each end, and the minimum gap relative to the inlier range."""
_MAX_CODES, _ROWS_PER_CODE = 256, 10
_MAX_NEW_CODE_RATE = 0.05
"""The maximum rate of new values for an integer column to count as categorical."""
_MAX_FLOAT64 = float(np.finfo(np.float64).max)
Limits = tuple[float, float]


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
    limits: Limits | None = None
    outside: int = 0
    has_texts: bool = False
    commonest: int = 0
    codes: tuple[float, ...] = ()

    @property
    def missing_rate(self) -> float:
        """The fraction of values that are null or NaN."""
        total = sum(self.counts) + self.missing
        return self.missing / total if total else 0.0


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
    non_null = array[~np.isnan(array)]
    inliers = _drop_outliers(np.sort(non_null[np.isfinite(non_null)]))
    edges = _compute_edges(inliers) if inliers.size else np.empty(0)
    counts = np.bincount(np.searchsorted(edges, non_null), minlength=len(edges) + 1)
    bins = Bins(tuple(edges.tolist()), tuple(counts.tolist()), len(array) - len(non_null))
    if not inliers.size:
        return bins
    return replace(bins, limits=_compute_limits(inliers), outside=len(non_null) - len(inliers))


def with_codes(bins: Bins, values: Floats, *, is_float: bool = False) -> Bins:
    """Adds the distinct values to a histogram if they look like codes, such as store IDs.

    ``values`` must be in time order. The fraction of new codes in the last quarter estimates how
    many to expect in later rows. With ``is_float``, new values can also fall between adjacent
    integers.
    """
    non_null = values[~np.isnan(values)]
    codes, first_indexes, counts = np.unique(non_null, return_index=True, return_counts=True)
    is_low_cardinality = len(codes) <= min(_MAX_CODES, len(non_null) / _ROWS_PER_CODE)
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
    cutoff = len(non_null) * 3 // 4
    new_fraction = counts[first_indexes >= cutoff].sum() / (len(non_null) - cutoff)
    if new_fraction > _MAX_NEW_CODE_RATE:
        return bins
    expected = max(round(new_fraction * len(non_null)), int(counts[counts <= 2].sum()))
    return replace(bins, codes=tuple(codes.tolist()), outside=max(bins.outside, expected))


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
    distinct, counts = np.unique(values, return_counts=True)
    deciles = np.quantile(values, _DECILES, method="inverted_cdf")
    edges = set(deciles[deciles < distinct[-1]].tolist())
    frequent = np.flatnonzero(counts * (len(_DECILES) + 1) > len(values))
    for below in distinct[frequent[frequent > 0] - 1].tolist():  # separates it from smaller ones
        if len(edges) < len(_DECILES):
            edges.add(below)
    others = values[~np.isin(values, distinct[frequent])]
    parts = min(len(_DECILES) - len(edges) + 1, len(others) // _MIN_BIN_SIZE)
    if parts > 1:
        extra_edges = np.quantile(others, np.arange(1, parts) / parts, method="inverted_cdf")
        edges.update(extra_edges[extra_edges < distinct[-1]].tolist())
    return np.array(sorted(edges), np.float64)


def _compute_limits(sorted_values: Floats) -> Limits:
    """Returns the padded value range. The padding does not extend across zero."""
    low, median, high = sorted_values[[0, len(sorted_values) // 2, -1]].tolist()
    rounding = min(_PRECISION * max(abs(low), abs(high), _PRECISION), 0.5)
    below = min(_MARGIN * median - _MARGIN * low, low if low >= 0 else math.inf)
    above = min(_MARGIN * high - _MARGIN * median, -high if high <= 0 else math.inf)
    lower = min(low - max(below, rounding), math.nextafter(low, -math.inf))
    return max(lower, -_MAX_FLOAT64), min(high + max(above, rounding), _MAX_FLOAT64)


def text_bins(
    texts: pa.ChunkedArray, categories: tuple[str, ...], edges: tuple[float, ...] | None = None
) -> Bins:
    """Builds a histogram of strings. Unknown strings count as out of range, not as missing."""
    known_categories, codes = _known_categories(categories), text_codes(texts, categories)
    bins = category_bins(np.minimum(codes, len(known_categories)))
    if edges is not None:
        counts = np.bincount(np.searchsorted(edges, codes[~np.isnan(codes)]), None, len(edges) + 1)
        bins = replace(bins, edges=edges, counts=tuple(counts.tolist()))
    frequencies = pc.value_counts(texts.drop_null())
    rows = np.asarray(frequencies.field("counts"))
    is_known = np.asarray(
        pc.is_in(frequencies.field("values"), pa.array(known_categories, texts.type))
    )
    # Leave-one-out, as in the Good-Turing estimate: without one of its rows, a text that barely
    # made it into the categories would be unknown. New rows have that many more unknown texts.
    cutoff = min(rows[~is_known].max(initial=1), rows[is_known].min(initial=len(texts)))
    unseen_count = int(rows[~is_known | (rows <= cutoff + 1)].sum())
    limits, max_unknown_count = (
        (-0.5, len(known_categories) - 0.5),
        int(rows[~is_known].max(initial=0)),
    )
    return replace(
        bins, limits=limits, outside=unseen_count, has_texts=True, commonest=max_unknown_count
    )


def text_codes(texts: pa.ChunkedArray, categories: tuple[str, ...]) -> Floats:
    """Returns each string's category index; unknown strings get distinct, higher indexes."""
    known_categories, distinct = (
        pa.array(_known_categories(categories), texts.type),
        pc.unique(texts).drop_null(),
    )
    unknown = distinct.filter(pc.invert(pc.is_in(distinct, known_categories)))
    return as_floats(pc.index_in(texts, pa.concat_arrays([known_categories, unknown])))


def _known_categories(categories: tuple[str, ...]) -> tuple[str, ...]:
    return categories[:-1] if categories[-1:] == (OTHER,) else categories


def binned_values(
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
    non_null = codes[~np.isnan(codes)]
    rows = np.bincount(non_null.astype(np.int64))
    frequent = (rows >= max(_MIN_BIN_FRACTION * non_null.size, _MIN_BIN_SIZE)).sum()
    edges = np.arange(min(frequent, len(rows) - 1), dtype=np.float64)
    counts = np.bincount(np.searchsorted(edges, non_null), minlength=len(edges) + 1)
    return Bins(tuple(edges.tolist()), tuple(counts.tolist()), len(codes) - len(non_null))
