# compiled with mypyc
"""Aggregations that rank values: the mode, quantiles, and first or last distinct values."""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Iterable
from itertools import accumulate
from typing import Any, Final, final

from tondo.features.algebra.collections import BoundedMap, nan_to_none, sorted_keys
from tondo.features.algebra.interface import Algebra, EventOrder, Partial
from tondo.features.algebra.kinds import Count, FirstLast, Items, event_sort_key
from tondo.features.language.aggregations import MAX_DISTINCT_VALUES

MAX_EXACT_VALUES: Final = 100
"""A quantile of more values is rounded, except in a window of events."""
KEPT_BITS: Final = 7
"""Rounding to these significant bits changes a value by less than 0.8 %, and no integer to 128."""
MAX_ROUNDED: Final = math.ldexp(1 - 2.0**-KEPT_BITS, 1_024)
MAX_ROUNDED_VALUES: Final = 2_100 << KEPT_BITS
"""More than the number of floats with that many bits, so a quantile never overflows."""


@final
class Mode(BoundedMap):
    """The most frequent value, or the smallest of several. NaN is one value, and the lowest."""

    def __init__(self) -> None:
        super().__init__(Count(), MAX_DISTINCT_VALUES, "distinct values")

    def finish(self, partial: Partial) -> Any:
        counts = self.entries(partial)
        if not counts:
            return None
        max_count = max(counts.values())
        if counts.get(None) == max_count:
            return math.nan
        return min([value for value, count in counts.items() if count == max_count])


@final
class Quantile(BoundedMap):
    """A linearly interpolated quantile. Partials count each value.

    Unless ``is_exact``, a partial of more than ``MAX_EXACT_VALUES`` values counts them rounded, and
    clamped to their minimum and maximum. These two are always entries, if only with a count of 0.
    A clamped value still rounds as the original does, so the order of merges does not matter.
    """

    def __init__(self, share: float, *, is_exact: bool) -> None:
        super().__init__(Count(), MAX_ROUNDED_VALUES, "distinct values")
        self.share = share
        self.is_exact = is_exact

    def add(self, partial: Partial, value: Any, order: EventOrder) -> Partial:
        return self.merge(partial, {float(value) if value == value else None: 1})

    def merge(self, a: Partial, b: Partial) -> Partial:
        counts = self.entries(a).copy()
        for entry, count in self.entries(b).items():
            counts[entry] = counts.get(entry, 0) + count
        if not self._is_rounded(counts):
            return counts
        return _round_entries(counts, [*self._exact_entries(a), *self._exact_entries(b)])

    def _is_rounded(self, counts: dict[Any, int]) -> bool:
        return not self.is_exact and (
            len(counts) > MAX_EXACT_VALUES or sum(counts.values()) > MAX_EXACT_VALUES
        )

    def _exact_entries(self, counts: dict[Any, int]) -> Iterable[Any]:
        numbers = [entry for entry in counts if entry is not None]
        return (min(numbers), max(numbers)) if numbers and self._is_rounded(counts) else numbers

    def of_numbers(self, numbers: list[Any]) -> float:
        """Returns the exact quantile of one or more finite numbers, without counting them."""
        ordered, position = sorted(numbers), self.share * (len(numbers) - 1)
        low, high = float(ordered[math.floor(position)]), float(ordered[math.ceil(position)])
        return low if low == high else float(interpolate(low, high, position % 1))

    def finish(self, partial: Partial) -> float | None:
        counts = self.entries(partial)
        if not counts:
            return None
        values = sorted_keys(counts)
        ends = [*accumulate(map(counts.__getitem__, values))]
        position = self.share * (ends[-1] - 1)
        low = values[bisect_right(ends, math.floor(position))]
        high = values[bisect_right(ends, math.ceil(position))]
        if low is None:
            return math.nan
        if ends[-1] > MAX_EXACT_VALUES and not self.is_exact:
            least = values[1 if None in counts else 0]
            low, high = (
                _round_within(low, least, values[-1]),
                _round_within(high, least, values[-1]),
            )
        return float(low if low == high else interpolate(low, high, position % 1))

    def for_reading(self) -> Algebra:
        return Quantile(self.share, is_exact=True)  # finish rounds the two values that it needs


def _round_entries(counts: dict[Any, int], entries: Iterable[Any]) -> dict[Any, int]:
    """Rounds ``entries``, which include the extremes, in place. Returns ``counts``."""
    removed = {entry: counts.pop(entry) for entry in {*entries} - {None}}
    if removed:
        minimum, maximum = min(removed), max(removed)
        counts[minimum] = counts[maximum] = 0
        for number, count in removed.items():
            if count:
                entry = _round_within(number, minimum, maximum)
                counts[entry] = counts.get(entry, 0) + count
    return counts


def _round_within(number: Any, minimum: Any, maximum: Any) -> Any:
    if -MAX_ROUNDED < number < MAX_ROUNDED:
        fraction, exponent = math.frexp(number)
        number = math.ldexp(round(fraction * (1 << KEPT_BITS)), exponent - KEPT_BITS)
    elif math.isfinite(number):
        number = math.copysign(MAX_ROUNDED, number)
    return minimum if number < minimum else maximum if number > maximum else number


def interpolate(low: Any, high: Any, fraction: Any) -> Any:
    """Interpolates between floats or arrays. This form cannot overflow, and halves exactly."""
    return low * (1 - fraction) + high * fraction + 0.0


@final
class DistinctFirstLast(FirstLast):
    """The first or last ``k`` different values, each at its first or last occurrence."""

    def merge(self, a: Items, b: Items) -> Items:
        if not a or not b:
            return a or b
        events: dict[Any, Any] = {}
        for event in sorted(a + b, key=event_sort_key, reverse=self._newest_first):
            events.setdefault(nan_to_none(event[3]), event)
        return tuple(events.values())[: self._k]
