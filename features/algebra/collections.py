# compiled with mypyc
"""Collection aggregations: distinct count, histogram, quantiles and group-by.

Each collection has a size limit. A partial that exceeds it is permanently marked as overflowed,
regardless of event order.
"""

from __future__ import annotations

import math
from typing import Any, Final, final

from tondo.features.algebra.bytes import BinaryReader, BinaryWriter
from tondo.features.algebra.interface import Algebra, EventOrder, Partial, is_nan
from tondo.features.algebra.kinds import Count
from tondo.features.errors import ValueStateError
from tondo.features.language.aggregations import (
    MAX_DISTINCT_VALUES,
    MAX_GROUPS,
    MAX_HISTOGRAM_ENTRIES,
)

OVERFLOW: Final = "over"
BUCKETS_PER_OCTAVE: Final = 64
"""Buckets per power of two; the middle of a bucket is within 1/128 of each of its values."""
_ZERO_BUCKET: Final = 0
BUCKET_BIAS: Final = 1_100 * BUCKETS_PER_OCTAVE
"""The bias that keeps the bucket indexes of positive values above zero."""
INFINITY_BUCKET: Final = BUCKET_BIAS + 1_100 * BUCKETS_PER_OCTAVE
NAN_BUCKET: Final = -INFINITY_BUCKET - 1


class BoundedMap(Algebra):
    """Base class for aggregations that store one partial per key, up to a size limit."""

    def __init__(self, inner: Algebra, bound: int, entry_label: str) -> None:
        self.inner, self._bound, self._entry_label = inner, bound, entry_label

    def empty(self) -> Partial:
        return {}

    def add(self, partial: Partial, value: Any, order: EventOrder) -> Partial:
        return self._with_entry(partial, nan_to_none(value), 1, order)

    def _with_entry(self, partial: Partial, entry: Any, value: Any, order: EventOrder) -> Partial:
        """Returns a copy with ``value`` added to ``entry``. A None value only creates the entry."""
        if partial == OVERFLOW:
            return OVERFLOW
        current_partial = partial.get(entry)
        entry_partial = self.inner.empty() if current_partial is None else current_partial
        entry_partial = (
            entry_partial if value is None else self.inner.add(entry_partial, value, order)
        )
        return self._enforce_limit({**partial, entry: entry_partial})

    def merge(self, a: Partial, b: Partial) -> Partial:
        if a == OVERFLOW or b == OVERFLOW:
            return OVERFLOW
        merged = self.entries(a).copy()
        for entry, partial in self.entries(b).items():
            current = merged.get(entry)
            merged[entry] = partial if current is None else self.inner.merge(current, partial)
        return self._enforce_limit(merged)

    def entries(self, partial: Partial) -> dict[Any, Any]:
        """Returns the entries. Raises ValueStateError if the size limit was exceeded."""
        if not isinstance(partial, dict):
            raise ValueStateError(f"more than {self._bound:,} {self._entry_label}")
        return partial

    def write(self, partial: Partial, out: BinaryWriter) -> None:
        """Writes the sorted entries with their partials, or −1 if the limit was exceeded."""
        if not isinstance(partial, dict):
            out.integer(-1)
            return
        out.integer(len(partial))
        for entry in sorted_keys(partial):
            out.value(entry)
            self.inner.write(partial[entry], out)

    def read(self, data: BinaryReader) -> Partial:
        size, entries = data.integer(), dict[Any, Any]()
        for _ in range(size):
            entry = data.value()
            entries[entry] = self.inner.read(data)
        return OVERFLOW if size < 0 else entries

    def _enforce_limit(self, entries: dict[Any, Any]) -> Partial:
        return OVERFLOW if len(entries) > self._bound else entries


@final
class Distinct(BoundedMap):
    """The number of distinct values; NaN counts as one value."""

    def __init__(self) -> None:
        super().__init__(Count(), MAX_DISTINCT_VALUES, "distinct values")

    def finish(self, partial: Partial) -> int:
        return len(self.entries(partial))


@final
class ValueHistogram(BoundedMap):
    """Counts the occurrences of each value; NaN counts as one value."""

    def __init__(self) -> None:
        super().__init__(Count(), MAX_HISTOGRAM_ENTRIES, "values in a histogram")

    def finish(self, partial: Partial) -> dict[str, int]:
        """Returns the counts, sorted by string key. Raises ValueStateError on overflow."""
        counts = {format_map_key(value): count for value, count in self.entries(partial).items()}
        return {key: counts[key] for key in sorted(counts)}


@final
class Quantiles(Algebra):
    """Approximates quantiles with 64 histogram buckets per power of two, like HdrHistogram.

    The relative error is at most 0.8 %. DDSketch needs fewer buckets for the same error, but it
    relies on logarithms, whose last bit differs between libraries and CPUs. These buckets are
    derived directly from the float's exponent and mantissa.
    """

    def __init__(self, quantiles: tuple[float, ...]) -> None:
        self._quantiles = quantiles

    def empty(self) -> Partial:
        return {}

    def add(self, partial: Partial, value: Any, order: EventOrder) -> Partial:
        bucket = bucket_index(float(value))
        return {**partial, bucket: partial.get(bucket, 0) + 1}

    def merge(self, a: Partial, b: Partial) -> Partial:
        merged_counts = dict(a)
        for bucket, count in b.items():
            merged_counts[bucket] = merged_counts.get(bucket, 0) + count
        return merged_counts

    def finish(self, partial: Partial) -> list[float] | None:
        """Returns each quantile as the midpoint of the bucket that contains its nearest rank."""
        if not partial:
            return None
        sorted_buckets = sorted(partial.items())
        total = sum(partial.values())
        return [_value_at_rank(sorted_buckets, nearest_rank(q, total)) for q in self._quantiles]

    def write(self, partial: Partial, out: BinaryWriter) -> None:
        out.integer(len(partial))
        for bucket, count in sorted(partial.items()):
            out.integer(bucket)
            out.integer(count)

    def read(self, data: BinaryReader) -> Partial:
        counts: dict[int, int] = {}
        for _ in range(data.count()):
            bucket = data.integer()
            counts[bucket] = data.integer()
        return counts


@final
class Grouped(BoundedMap):
    """Applies an inner aggregation per group. Inputs are (group, value or None) pairs."""

    def __init__(self, inner: Algebra, is_count: bool) -> None:
        super().__init__(inner, MAX_GROUPS, "groups")
        self._is_count = is_count

    def add(self, partial: Partial, value: Any, order: EventOrder) -> Partial:
        return self._with_entry(partial, value[0], value[1], order)

    def for_reading(self) -> Algebra:
        inner = self.inner.for_reading()
        return self if inner is self.inner else Grouped(inner, self._is_count)

    def finish(self, partial: Partial) -> dict[str, Any] | None:
        """Returns the non-null results by group. An empty result is None, or {} for counts."""
        entries = self.entries(partial)
        results = {
            format_map_key(group): self.inner.finish(entry_partial)
            for group, entry_partial in entries.items()
        }
        non_null_results = {
            group: results[group] for group in sorted(results) if results[group] is not None
        }
        return non_null_results if non_null_results or self._is_count else None


def nan_to_none(value: Any) -> Any:
    """Maps NaN to None for use as a dict key, since NaN != NaN. Real values are never null."""
    return None if is_nan(value) else value


def sorted_keys(entries: dict[Any, Any]) -> list[Any]:
    """Returns the keys in ascending order. None, which stands for NaN, comes first."""
    keys = [key for key in entries if key is not None]
    keys.sort()
    return keys if len(keys) == len(entries) else [None, *keys]


def format_map_key(value: Any) -> str:
    """Formats a value as a map key: strings unchanged, numbers as in JSON."""
    if value is None:
        return "nan"
    if isinstance(value, bool):
        return "true" if value else "false"
    return value if isinstance(value, str) else repr(value)


def bucket_index(value: float) -> int:
    """Returns a value's bucket index. Indexes preserve value order, with NaN first."""
    if value != value:
        return NAN_BUCKET
    if value == 0:
        return _ZERO_BUCKET
    if math.isinf(value):
        return INFINITY_BUCKET if value > 0 else -INFINITY_BUCKET
    fraction, exponent = math.frexp(abs(value))
    bucket = (
        BUCKET_BIAS + exponent * BUCKETS_PER_OCTAVE + int((fraction - 0.5) * 2 * BUCKETS_PER_OCTAVE)
    )
    return bucket if value > 0 else -bucket


def bucket_midpoint(bucket: int) -> float:
    """Returns the midpoint of a bucket."""
    if bucket == NAN_BUCKET:
        return math.nan
    if bucket == _ZERO_BUCKET:
        return 0.0
    if abs(bucket) == INFINITY_BUCKET:
        return math.copysign(math.inf, bucket)
    exponent, sub_bucket = divmod(abs(bucket) - BUCKET_BIAS, BUCKETS_PER_OCTAVE)
    midpoint = 0.5 + (sub_bucket + 0.5) / (2 * BUCKETS_PER_OCTAVE)
    return math.copysign(_ldexp_or_inf(midpoint, exponent), bucket)


def _ldexp_or_inf(fraction: float, exponent: int) -> float:
    try:
        return math.ldexp(fraction, exponent)
    except OverflowError:
        return math.inf


def nearest_rank(quantile: float, total: int) -> int:
    """Returns the 1-based rank of a quantile among ``total`` values: ``ceil(q · n)``."""
    return max(1, math.ceil(quantile * total))


def _value_at_rank(buckets: list[tuple[int, int]], rank: int) -> float:
    cumulative_count = 0
    for bucket, count in buckets:
        cumulative_count += count
        if cumulative_count >= rank:
            return bucket_midpoint(bucket)
    return bucket_midpoint(buckets[-1][0])
