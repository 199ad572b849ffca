"""Bins numbers by their first two significant digits.

The bins do not depend on the data, so one pass gives exact counts for ranges with round bounds.
"""

from __future__ import annotations

from functools import cache

import numpy as np
import numpy.typing as npt

from tondo.training.package.arrays import Floats, Ints

_PREFIX_BITS = 19
"""A float's sign, exponent and first 7 bits span less than 1%, and so at most one edge."""
_SHIFT = np.uint64(64 - _PREFIX_BITS)


@cache
def grid_edges() -> Floats:
    """Returns the lower bound of each bin, starting with -inf."""
    positive = np.array([float(f"{n}e{power}") for power in range(-10, 12) for n in range(10, 100)])
    return np.concatenate([[-np.inf], -positive[::-1], [0.0], positive])


def grid_bins(values: Floats) -> Ints:
    """Returns each value's bin, or the number of bins for NaN.

    A lookup by the leading bits is about ten times as fast as a binary search.
    """
    first_bins, upper_edges = _lookup_tables()
    bins = first_bins.take((values.view(np.uint64) >> _SHIFT).view(np.int64)).astype(np.int64)
    bins += values >= upper_edges.take(bins)
    bins[np.isnan(values)] = len(upper_edges)
    return bins


@cache
def _lookup_tables() -> tuple[npt.NDArray[np.int16], Floats]:
    """Returns the lowest bin for each bit prefix, and each bin's upper bound."""
    edges, sign = grid_edges(), 1 << (_PREFIX_BITS - 1)
    bits = np.arange(2 * sign, dtype=np.uint64) << _SHIFT
    bits[sign:] |= (np.uint64(1) << _SHIFT) - np.uint64(1)  # the lowest of the negative numbers
    lowest = bits.view(np.float64)
    lowest[sign:][np.isnan(lowest[sign:])] = -np.inf
    bins = np.searchsorted(edges, lowest, side="right") - 1
    return bins.astype(np.int16), np.append(edges[1:], np.nan)
