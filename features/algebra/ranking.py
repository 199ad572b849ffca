"""Aggregations that rank values: the mode, quantiles, and first or last distinct values."""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Iterable
from itertools import accumulate
from typing import Any

import numpy as np

from tondo.features.algebra.bytes import BinaryReader
from tondo.features.algebra.collections import OVERFLOW, BoundedMap, nan_to_none
from tondo.features.algebra.exact import Floats
from tondo.features.algebra.kinds import Count, EventOrder, FirstLast, Partial, event_sort_key
from tondo.features.language.aggregations import MAX_DISTINCT_VALUES

_KEPT_BITS = 7
"""Rounding to these significant bits changes a value by less than 0.8 %, and no integer to 128."""
_MAX_ROUNDED = math.ldexp(1 - 2.0**-_KEPT_BITS, 1_024)
MAX_ROUNDED_VALUES = 2_100 << _KEPT_BITS
"""More than the number of floats with that many bits, so a quantile never overflows."""


class ValueCounts(BoundedMap):
    """Base class for aggregations whose partials map each value to its count."""

    def __init__(self) -> None:
        super().__init__(Count())

    def count_entries(self, entries: Iterable[Any]) -> Partial:
        """Returns the partial of these entries, without copying it for each one as ``add`` does."""
        counts: dict[Any, int] = {}
        for value in entries:
            entry = value if value == value else None
            counts[entry] = counts.get(entry, 0) + 1
        return self._enforce_limit(counts)

    def read(self, data: BinaryReader) -> Partial:
        size = data.integer()
        return OVERFLOW if size < 0 else data.value_counts(size)


class Mode(ValueCounts):
    """The most frequent value, or the smallest of several. NaN is one value, and the lowest."""

    _bound, _entry_label = MAX_DISTINCT_VALUES, "distinct values"

    def finish(self, partial: Partial) -> Any:
        counts = self.entries(partial)
        if not counts:
            return None
        max_count = max(counts.values())
        if counts.get(None) == max_count:
            return math.nan
        return min([value for value, count in counts.items() if count == max_count])


class Quantile(ValueCounts):
    """A linearly interpolated quantile. Partials count each value, rounded unless ``is_exact``."""

    _bound, _entry_label = MAX_ROUNDED_VALUES, "distinct values"

    def __init__(self, share: float, *, is_exact: bool) -> None:
        super().__init__()
        self.share = share
        self.is_exact = is_exact

    def add(self, partial: Partial, value: float, order: EventOrder) -> Partial:
        number = float(value)
        if not self.is_exact and math.isfinite(number):
            fraction, exponent = math.frexp(max(-_MAX_ROUNDED, min(number, _MAX_ROUNDED)))
            number = math.ldexp(round(fraction * 2**_KEPT_BITS), exponent - _KEPT_BITS)
        entry = number if number == number else None
        return {**partial, entry: partial.get(entry, 0) + 1}

    def to_entries(self, values: Any) -> Floats:
        """Returns the numbers that ``add`` would count for a column of non-null values."""
        numbers: Floats = np.asarray(values).astype(np.float64, copy=False)
        if self.is_exact:
            return numbers
        fractions, exponents = np.frexp(np.clip(numbers, -_MAX_ROUNDED, _MAX_ROUNDED))
        rounded = np.ldexp(np.rint(fractions * 2**_KEPT_BITS), exponents - _KEPT_BITS)
        return np.where(np.isfinite(numbers), rounded, numbers)

    def of_numbers(self, numbers: list[float]) -> float:
        """Returns the exact quantile of one or more finite numbers, without counting them."""
        ordered, position = sorted(numbers), self.share * (len(numbers) - 1)
        low, high = float(ordered[math.floor(position)]), float(ordered[math.ceil(position)])
        return low if low == high else float(interpolate(low, high, position % 1))

    def finish(self, partial: Partial) -> float | None:
        counts = self.entries(partial)
        if not counts:
            return None
        values = [None, *sorted(counts.keys() - {None})] if None in counts else sorted(counts)
        ends = [*accumulate(map(counts.__getitem__, values))]
        position = self.share * (ends[-1] - 1)
        low = values[bisect_right(ends, math.floor(position))]
        high = values[bisect_right(ends, math.ceil(position))]
        if low is None:
            return math.nan
        return float(low if low == high else interpolate(low, high, position % 1))


def interpolate(low: Any, high: Any, fraction: Any) -> Any:
    """Interpolates between floats or arrays. This form cannot overflow, and halves exactly."""
    return low * (1 - fraction) + high * fraction + 0.0


class DistinctFirstLast(FirstLast):
    """The first or last ``k`` different values, each at its first or last occurrence."""

    def merge(self, a: Partial, b: Partial) -> Partial:
        if not a or not b:
            return a or b
        events: dict[Any, Any] = {}
        for event in sorted(a + b, key=event_sort_key, reverse=self._newest_first):
            events.setdefault(nan_to_none(event[3]), event)
        return tuple(events.values())[: self._k]
