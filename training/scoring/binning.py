"""Divides a column's values into segments with readable names."""

from __future__ import annotations

import math
from dataclasses import dataclass
from itertools import pairwise

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.training.package.arrays import Floats, Ints

NULL_SEGMENT = "null"
MAX_BINS = 5
_MAX_DISTINCT_NUMBERS = 12
"""Up to this many distinct numbers, such as weekdays or months, are not binned."""
_EDGE_TOLERANCE = 0.2
"""The fraction of a bin's rows that may move to its neighbour for the sake of a round edge."""


@dataclass(frozen=True, slots=True)
class Binning:
    """Assigns values to segments. Nulls and NaN form the segment ``null``.

    Each of the ``edges`` is the lowest value of a bin, and the outer bins are unbounded. Without
    edges, each distinct value is a segment.
    """

    edges: tuple[float, ...] = ()
    is_integer: bool = False

    def split(self, values: pa.Array | pa.ChunkedArray) -> dict[str, Ints]:
        """Returns the row indexes of each non-empty segment, by ascending value with nulls last."""
        names, codes = self.encode(values)
        ends = np.cumsum(np.bincount(codes, minlength=len(names)))
        parts = np.split(np.argsort(codes, kind="stable"), ends[:-1])
        return {name: rows for name, rows in zip(names, parts, strict=True) if rows.size}

    def encode(self, values: pa.Array | pa.ChunkedArray) -> tuple[list[str], Ints]:
        """Returns the segment names, and each value's index into them."""
        if self.edges:
            numbers = _to_floats(values)
            codes = np.searchsorted(self.edges, numbers, side="right")
            codes[np.isnan(numbers)] = len(self.edges) + 1
            return [*self._bin_names(), NULL_SEGMENT], codes
        values = _to_sortable(values)
        distinct = pc.unique(values).drop_null().sort()
        names = [repr(v) if v == NULL_SEGMENT else str(v) for v in distinct.to_pylist()]
        indexes = pc.index_in(values, distinct).fill_null(len(names))
        return [*names, NULL_SEGMENT], np.asarray(indexes, np.int64)

    def _bin_names(self) -> list[str]:
        return [
            f"under {_format_edge(self.edges[0])}",
            *(self._range_name(low, high) for low, high in pairwise(self.edges)),
            f"{_format_edge(self.edges[-1])} or more",
        ]

    def _range_name(self, low: float, high: float) -> str:
        if not self.is_integer:
            return f"{_format_edge(low)} to under {_format_edge(high)}"
        return " to ".join(map(_format_edge, sorted({low, high - 1})))


def fit_binning(values: pa.Array | pa.ChunkedArray) -> Binning:
    """Chooses up to ``MAX_BINS`` ranges with round edges and similar row counts.

    Values that are not numbers, or that have few distinct values, are not binned.
    """
    is_integer = pa.types.is_integer(values.type)
    if not (is_integer or pa.types.is_floating(values.type) or pa.types.is_decimal(values.type)):
        return Binning()
    numbers = _to_floats(values)
    numbers = np.sort(numbers[np.isfinite(numbers)])
    if np.count_nonzero(np.diff(numbers)) < _MAX_DISTINCT_NUMBERS:
        return Binning()
    edges = []
    # Each edge divides the remaining rows, so a frequent value such as 0 uses up only one bin.
    for remaining_bins in range(MAX_BINS, 1, -1):
        if numbers[0] == numbers[-1]:
            break
        edges.append(_round_edge(numbers, len(numbers) // remaining_bins))
        numbers = numbers[np.searchsorted(numbers, edges[-1]) :]
    return Binning(tuple(edges), is_integer)


def _round_edge(numbers: Floats, size: int) -> float:
    """Returns the roundest edge that has about ``size`` of the sorted numbers below it."""
    exact_edge = float(numbers[max(size, int(np.searchsorted(numbers, numbers[0], "right")))])
    if not exact_edge:
        return 0.0
    target = np.searchsorted(numbers, exact_edge)
    magnitude = math.floor(math.log10(abs(exact_edge)))
    for digits in range(-magnitude - 1, -magnitude + 16):
        edge = round(exact_edge, digits) + 0.0
        count = np.searchsorted(numbers, edge)
        if 0 < count < len(numbers) and abs(count - target) <= _EDGE_TOLERANCE * size:
            return edge
    return exact_edge


def _format_edge(edge: float) -> str:
    return f"{edge:,}".removesuffix(".0")


def _to_floats(values: pa.Array | pa.ChunkedArray) -> Floats:
    return np.asarray(values.cast(pa.float64(), safe=False).fill_null(math.nan), np.float64)


def _to_sortable(values: pa.Array | pa.ChunkedArray) -> pa.Array | pa.ChunkedArray:
    if pa.types.is_dictionary(values.type):
        values = values.cast(values.type.value_type)
    if pa.types.is_floating(values.type):
        numbers = _to_floats(values) + 0.0  # −0.0 is 0.0
        return pa.array(numbers, mask=np.isnan(numbers))
    if pa.types.is_nested(values.type) or pa.types.is_null(values.type):
        return pa.array([v if v is None else str(v) for v in values.to_pylist()], pa.string())
    return values
