"""Selection aggregations: min, max, first, last and top-k."""

from __future__ import annotations

from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.lists import to_sortable_array
from tondo.features.batch import covering
from tondo.features.batch.queries import Intervals, Ints, Mask, to_int64_array
from tondo.features.batch.sums import AggregateResult

_NON_SIGN_BITS = np.int64(np.iinfo(np.int64).max)


def min_or_max(kind: str, intervals: Intervals, values: pa.Array) -> AggregateResult:
    """Returns the minimum or maximum per query. Values must not be null; NaN propagates."""
    is_float = pa.types.is_floating(values.type)
    if is_float and (is_nan := np.isnan(values.to_numpy(zero_copy_only=False))).any():
        result_without_nans = min_or_max(
            kind, intervals.chosen(~is_nan), values.filter(pa.array(~is_nan))
        )
        has_nan = covering.count(intervals.chosen(is_nan)) > 0
        nan = pa.scalar(float("nan"), values.type)
        return AggregateResult(pc.if_else(pa.array(has_nan), nan, result_without_nans.values))
    dictionary = None
    if pa.types.is_string(values.type):
        dictionary = values.unique()
        dictionary = dictionary.take(pc.sort_indices(dictionary))
    keys = to_sort_keys(values, dictionary)
    is_covered = covering.count(intervals) > 0
    if kind == "min":
        extreme_keys = ~covering.max_keys(intervals, ~keys)
    else:
        extreme_keys = covering.max_keys(intervals, keys)
    return AggregateResult(_decode_keys(extreme_keys, is_covered, dictionary, values.type))


def flip_negative_bits(bits: Ints) -> Ints:
    """Maps float bit patterns to order-preserving int64 keys. It is its own inverse."""
    return bits ^ ((bits >> 63) & _NON_SIGN_BITS)


def _decode_keys(
    keys: Ints, is_covered: Mask, dictionary: pa.Array | None, arrow_type: pa.DataType
) -> pa.Array:
    if dictionary is not None:
        return dictionary.take(pa.array(np.where(is_covered, keys, 0), mask=~is_covered))
    numbers: npt.NDArray[Any] = np.where(is_covered, keys, 0)
    if pa.types.is_floating(arrow_type):
        return pa.array(flip_negative_bits(numbers).view(np.float64), mask=~is_covered)
    if pa.types.is_boolean(arrow_type):
        return pa.array(numbers.astype(bool), mask=~is_covered)
    return pa.array(numbers, mask=~is_covered).cast(arrow_type)


def values_at(rows: pa.Array, values: pa.Array) -> pa.Array:
    """Takes values by row index, normalizing −0.0 to 0.0 (also in lists). Nulls stay null."""
    values = values.take(rows)
    if pa.types.is_floating(values.type):
        return pc.add(values, 0.0)
    if pa.types.is_list(values.type) and pa.types.is_floating(values.type.value_type):
        items = pc.add(values.values, 0.0)
        return pa.ListArray.from_arrays(values.offsets, items, mask=values.is_null())
    return values


def first_or_last_events(kind: str, k: int, intervals: Intervals) -> Ints:
    """Returns the first or last ``k`` event indices, shaped (queries, k) and padded with −1.

    The events must be sorted from first to last.
    """
    runs = intervals.runs()
    if runs is not None:
        low, high = (bound[:, None] for bound in runs)
        indices = high - 1 - np.arange(k) if kind == "last" else low + np.arange(k)
        return np.where((indices >= low) & (indices < high), indices, -1)
    ranks = np.arange(len(intervals.first))
    if kind == "last":
        return covering.top_ranks(intervals, ranks, k)
    events = covering.top_ranks(intervals, ranks[::-1].copy(), k)
    return np.where(events < 0, -1, len(ranks) - 1 - events)


def top_k_values(k: int, intervals: Intervals, values: pa.Array) -> AggregateResult:
    """Returns the top ``k`` values in descending order, with duplicates. NaN ranks lowest."""
    sort_order = np.argsort(value_ranks(values), kind="stable")
    ranks = np.empty(len(sort_order), dtype=np.int64)
    ranks[sort_order] = np.arange(len(sort_order))
    top_ranks = covering.top_ranks(intervals, ranks, k)
    if not len(sort_order):
        return AggregateResult(gather_lists(top_ranks, values))
    return AggregateResult(gather_lists(np.where(top_ranks < 0, -1, sort_order[top_ranks]), values))


def tie_break_keys(values: pa.Array) -> Ints:
    """Returns the keys that order simultaneous events by value. −0.0 equals 0.0."""
    return value_ranks(pc.add(values, 0.0) if pa.types.is_floating(values.type) else values)


def value_ranks(values: pa.Array) -> Ints:
    """Returns integer sort keys. NaN sorts first, and strings compare by code point.

    Lists and records compare by their elements, in which null is lowest.
    """
    if pa.types.is_floating(values.type):
        numbers = values.fill_null(0.0).to_numpy(zero_copy_only=False)
        keys = flip_negative_bits(numbers.view(np.int64))
        return np.where(np.isnan(numbers), covering.NO_VALUE, keys)
    return to_sort_keys(to_sortable_array(values))


def to_sort_keys(values: pa.Array, dictionary: pa.Array | None = None) -> Ints:
    """Converts values to int64 sort keys, ranking strings within ``dictionary``. Null is 0."""
    if pa.types.is_string(values.type) or pa.types.is_large_binary(values.type):
        if dictionary is None:
            dictionary = values.unique().drop_null()
            dictionary = dictionary.take(pc.sort_indices(dictionary))
        return to_int64_array(
            pc.index_in(values, value_set=dictionary, skip_nulls=True).cast(pa.int64())
        )
    if pa.types.is_boolean(values.type):
        values = values.cast(pa.int8())
    if pa.types.is_floating(values.type):
        values = pc.add(values.fill_null(0.0), 0.0)
        return flip_negative_bits(values.to_numpy(zero_copy_only=False).view(np.int64))
    return to_int64_array(values)


def gather_lists(event_indexes: Ints, values: pa.Array) -> pa.Array:
    """Gathers one list of values per query from −1-padded event indices. Empty lists are null."""
    is_present = event_indexes >= 0
    sizes = is_present.sum(axis=1)
    offsets = np.concatenate([[0], np.cumsum(sizes)]).astype(np.int32)
    flat_values = values_at(pa.array(event_indexes[is_present]), values)
    return pa.ListArray.from_arrays(pa.array(offsets), flat_values, mask=pa.array(sizes == 0))
