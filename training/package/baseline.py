"""Histograms of the training data, with which drift monitoring compares production.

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
_RARE = 0.01
"""Texts with a smaller share of the rows have no bin of their own."""
_FEWEST = 20
"""The fewest values for a bin of their own. Texts with fewer are frequent only by luck."""
_MARGIN = 0.04
"""Each end of the range is extended by this share of its distance from the median."""
_PRECISION = 1e-6
"""Smaller relative differences are rounding errors, unless they tell whole numbers apart."""
_OUTLIERS, _GAP = 0.005, 2
"""The largest share of outliers at each end, and their distance in ranges of the other values."""
_MOST_CODES, _ROWS_PER_CODE = 256, 10
_MOST_NEW_CODES = 0.05
"""Numbers that keep taking new values during training are counts or amounts, not codes."""
_LARGEST = float(np.finfo(np.float64).max)
Limits = tuple[float, float]


@dataclass(frozen=True, slots=True)
class Bins:
    """A histogram; its first and last bins are open. Null and NaN count as ``missing``.

    Values that are not in ``(limits[0], limits[1]]`` are unlike any in training: numbers beyond its
    range, or, if it ``has_texts``, the code of unknown texts. ``outside`` of the counted values
    would be like that if they were new, and ``commonest`` have the most frequent unknown text.
    With ``codes``, the few whole numbers that training had, all other values are like that too.
    Packages of earlier releases have no limits, and count unknown texts as missing.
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
        """The share of values that are null or NaN."""
        total = sum(self.counts) + self.missing
        return self.missing / total if total else 0.0


@dataclass(frozen=True, slots=True)
class Baseline:
    """Histograms of the outputs in the training split, and of the scores.

    ``scores`` has a histogram for each part of the answer by name, or one named "" for an answer of
    one number. They come from the validation split, because a model is more confident on the rows
    that it was trained on than on new ones.
    """

    features: Mapping[str, Bins]
    scores: Mapping[str, Bins]

    def data(self) -> dict[str, Any]:
        """JSON data, which ``baseline_of`` converts back."""
        data = asdict(self)
        scores = data.pop("scores")
        for bins in (*data["features"].values(), *scores.values()):
            if not bins["codes"]:
                del bins["codes"]
        return {**data, "score": scores[""]} if "" in scores else {**data, "scores": scores}


def baseline_of(data: Mapping[str, Any]) -> Baseline:
    """Converts the result of ``Baseline.data`` back. Raises DamagedData for anything else."""
    try:
        features = {name: _bins(bins) for name, bins in data["features"].items()}
        scores = data["scores"] if "scores" in data else {"": data["score"]}
        return Baseline(features, {name: _bins(bins) for name, bins in scores.items()})
    except (KeyError, TypeError, AttributeError) as error:
        raise DamagedData(f"this is not a stored baseline: {error}") from error


def _bins(data: Mapping[str, Any]) -> Bins:
    bins = Bins(tuple(data["edges"]), tuple(data["counts"]), data["missing"])
    if (limits := data.get("limits")) is None:
        return bins
    bins = replace(bins, limits=tuple(limits), outside=data["outside"], has_texts=data["has_texts"])
    bins = replace(bins, codes=tuple(data.get("codes", ())))
    return replace(bins, commonest=data.get("commonest", bins.outside if bins.has_texts else 0))


def bins_of(values: npt.ArrayLike) -> Bins:
    """A histogram of numbers with their range, and at most ten bins of which none is empty."""
    array = np.asarray(values, dtype=np.float64)
    present = array[~np.isnan(array)]
    usual = _without_outliers(np.sort(present[np.isfinite(present)]))
    edges = _edges(usual) if usual.size else np.empty(0)
    counts = np.bincount(np.searchsorted(edges, present), minlength=len(edges) + 1)
    bins = Bins(tuple(edges.tolist()), tuple(counts.tolist()), len(array) - len(present))
    if not usual.size:
        return bins
    return replace(bins, limits=_limits(usual), outside=len(present) - len(usual))


def with_codes(bins: Bins, values: Floats, *, is_float: bool = False) -> Bins:
    """Adds the distinct values if they look like codes, such as the numbers of a few stores.

    ``values`` are in the order of time. The share of new codes in their last quarter is what later
    rows may have by chance. A column that ``is_float`` can have new values between any two.
    """
    present = values[~np.isnan(values)]
    codes, first, rows = np.unique(present, return_index=True, return_counts=True)
    is_few = len(codes) <= min(_MOST_CODES, len(present) / _ROWS_PER_CODE)
    if bins.limits is None or not is_few or not np.isfinite(codes).all() or (codes % 1).any():
        return bins
    low, high = bins.limits
    is_dense = math.floor(high) - math.floor(low) == ((codes > low) & (codes <= high)).sum()
    if is_dense and not (is_float and len(codes) > 1):
        return bins  # the limits admit no other whole number
    earlier = len(present) * 3 // 4
    share = rows[first >= earlier].sum() / (len(present) - earlier)
    if share > _MOST_NEW_CODES:
        return bins
    expected = max(round(share * len(present)), int(rows[rows <= 2].sum()))
    return replace(bins, codes=tuple(codes.tolist()), outside=max(bins.outside, expected))


def _without_outliers(ordered: Floats) -> Floats:
    """Leaves out the few values beyond a wide gap, since the range would hide all within it."""
    most = int(_OUTLIERS * len(ordered))
    if not most:
        return ordered

    def largest(values: Floats) -> int:
        """How many of the largest values are outliers."""
        tail = values[-most - 1 :]
        with np.errstate(over="ignore"):
            ranges = tail[:-1] - values[most]
            gaps = np.flatnonzero((ranges > 0) & (np.diff(tail) > _GAP * ranges))
        return most - int(gaps[0]) if gaps.size else 0

    return ordered[largest(-ordered[::-1]) : len(ordered) - largest(ordered)]


def _edges(values: Floats) -> Floats:
    """The deciles. If frequent values take up several, the spare edges go to the other values.

    Otherwise a flag that is nearly always true would have one bin, and so would all amounts of a
    column that is mostly zero.
    """
    distinct, counts = np.unique(values, return_counts=True)
    deciles = np.quantile(values, _DECILES, method="inverted_cdf")
    edges = set(deciles[deciles < distinct[-1]].tolist())
    frequent = np.flatnonzero(counts * (len(_DECILES) + 1) > len(values))
    for below in distinct[frequent[frequent > 0] - 1].tolist():  # separates it from smaller ones
        if len(edges) < len(_DECILES):
            edges.add(below)
    others = values[~np.isin(values, distinct[frequent])]
    parts = min(len(_DECILES) - len(edges) + 1, len(others) // _FEWEST)
    if parts > 1:
        more = np.quantile(others, np.arange(1, parts) / parts, method="inverted_cdf")
        edges.update(more[more < distinct[-1]].tolist())
    return np.array(sorted(edges), np.float64)


def _limits(ordered: Floats) -> Limits:
    """The range with a margin at each end, which does not reach numbers of the other sign."""
    low, median, high = ordered[[0, len(ordered) // 2, -1]].tolist()
    rounding = min(_PRECISION * max(abs(low), abs(high), _PRECISION), 0.5)
    below = min(_MARGIN * median - _MARGIN * low, low if low >= 0 else math.inf)
    above = min(_MARGIN * high - _MARGIN * median, -high if high <= 0 else math.inf)
    first = min(low - max(below, rounding), math.nextafter(low, -math.inf))
    return max(first, -_LARGEST), min(high + max(above, rounding), _LARGEST)


def text_bins(
    texts: pa.ChunkedArray, categories: tuple[str, ...], edges: tuple[float, ...] | None = None
) -> Bins:
    """A histogram of texts, in which unknown ones are not missing but outside its limits."""
    known, codes = _known(categories), text_codes(texts, categories)
    bins = category_bins(np.minimum(codes, len(known)))
    if edges is not None:
        counts = np.bincount(np.searchsorted(edges, codes[~np.isnan(codes)]), None, len(edges) + 1)
        bins = replace(bins, edges=edges, counts=tuple(counts.tolist()))
    frequencies = pc.value_counts(texts.drop_null())
    rows = np.asarray(frequencies.field("counts"))
    is_known = np.asarray(pc.is_in(frequencies.field("values"), pa.array(known, texts.type)))
    # Leave-one-out, as in the Good-Turing estimate: without one of its rows, a text that barely
    # made it into the categories would be unknown. New rows have that many more unknown texts.
    cutoff = min(rows[~is_known].max(initial=1), rows[is_known].min(initial=len(texts)))
    outside = int(rows[~is_known | (rows <= cutoff + 1)].sum())
    limits, commonest = (-0.5, len(known) - 0.5), int(rows[~is_known].max(initial=0))
    return replace(bins, limits=limits, outside=outside, has_texts=True, commonest=commonest)


def text_codes(texts: pa.ChunkedArray, categories: tuple[str, ...]) -> Floats:
    """The index of each text among the categories; each unknown text has its own after these."""
    known, distinct = pa.array(_known(categories), texts.type), pc.unique(texts).drop_null()
    unknown = distinct.filter(pc.invert(pc.is_in(distinct, known)))
    return as_floats(pc.index_in(texts, pa.concat_arrays([known, unknown])))


def _known(categories: tuple[str, ...]) -> tuple[str, ...]:
    return categories[:-1] if categories[-1:] == (OTHER,) else categories


def binned_values(
    rows: pa.Table, name: str, categories: tuple[str, ...] | None, has_texts: bool
) -> Floats:
    """The values of an output for its bins. Without ``has_texts``, unknown texts are missing."""
    if categories is not None and has_texts:
        return text_codes(rows.column(name), categories)
    return input_values(rows, name, categories)


def category_bins(codes: Floats) -> Bins:
    """A histogram of the codes of texts: a bin for each frequent text, and one for all others.

    The more frequent a text, the lower its code. Bins for rare ones would only raise the threshold
    for drift, which grows with the number of bins.
    """
    present = codes[~np.isnan(codes)]
    rows = np.bincount(present.astype(np.int64))
    frequent = (rows >= max(_RARE * present.size, _FEWEST)).sum()
    edges = np.arange(min(frequent, len(rows) - 1), dtype=np.float64)
    counts = np.bincount(np.searchsorted(edges, present), minlength=len(edges) + 1)
    return Bins(tuple(edges.tolist()), tuple(counts.tolist()), len(codes) - len(present))
