"""Exact and approximate distinct counts, in memory proportional to the number of events.

If several events with the same value cover a query, only the last of them may count there. Each
interval is therefore cut off where a later one with the same value begins, and the rest is summed.
An approximate count follows one sketch through the queries, as events enter and leave it.
"""

from __future__ import annotations

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.collections import format_map_key
from tondo.features.algebra.compiled import to_plain_list
from tondo.features.algebra.hyperloglog import PAIR_SHIFT, RANK_SHIFT, estimate_in_turn, hash_values
from tondo.features.batch import covering
from tondo.features.batch.order import argsort_by_pair
from tondo.features.batch.queries import Intervals, Ints
from tondo.features.batch.sums import AggregateResult
from tondo.features.language.aggregations import MAX_DISTINCT_VALUES

_PAIR = np.dtype([("register", "<u2"), ("rank", "u1")])


def distinct(intervals: Intervals, values: pa.Array, entities: Ints) -> AggregateResult:
    """Counts distinct values per query. A count above 10,000 is an error."""
    if not intervals.has_sorted_ends:
        by_end = np.argsort(intervals.end, kind="stable")
        intervals, values = intervals.chosen(by_end), values.take(by_end)
        entities = entities[by_end]
    codes, _ = encode_as_strings(values)
    order, pair_codes = argsort_by_pair(entities, codes)
    counts = covering.count(_remove_overlaps(intervals.chosen(order), pair_codes))
    error_mask = counts > MAX_DISTINCT_VALUES
    return AggregateResult(
        pa.array(counts, mask=error_mask), error_mask if error_mask.any() else None
    )


def _remove_overlaps(intervals: Intervals, pair_codes: Ints) -> Intervals:
    """Truncates intervals so that each (entity, value) pair covers a query at most once.

    The intervals must be sorted by pair, then by end.
    """
    # Shifted so that no pairs overlap: the smallest of all later firsts is then of the same pair.
    shift = pair_codes * (intervals.size + 1)
    starts = intervals.first + shift
    next_starts = np.minimum.accumulate(starts[::-1])[::-1]
    end = intervals.end.copy()
    np.minimum(end[:-1], next_starts[1:] - shift[:-1], out=end[:-1])
    return Intervals(intervals.first, np.maximum(intervals.first, end), intervals.size)


def approx_distinct(intervals: Intervals, values: pa.Array) -> AggregateResult:
    """Estimates the distinct count per query from HyperLogLog registers."""
    registers, ranks = registers_and_ranks(values)
    pairs = registers << RANK_SHIFT | ranks
    entries = np.sort(intervals.first << PAIR_SHIFT | pairs)
    exits = np.sort(intervals.end << PAIR_SHIFT | pairs)
    counts = estimate_in_turn(entries.tobytes(), exits.tobytes(), int(intervals.size))
    return AggregateResult(pa.array(np.frombuffer(counts, np.int64)))


def registers_and_ranks(values: pa.Array) -> tuple[Ints, Ints]:
    """Returns each value's HyperLogLog register and rank. Equal values are hashed once."""
    encoded = values.dictionary_encode()
    hashes = hash_values(to_plain_list(encoded.dictionary, conversion_dtype(values)))
    pairs = np.frombuffer(hashes, _PAIR)[np.asarray(encoded.indices)]
    return pairs["register"].astype(np.int64), pairs["rank"].astype(np.int64)


def encode_as_strings(values: pa.Array) -> tuple[Ints, pa.Array]:
    """Dictionary-encodes values as strings. Returns the codes and the sorted dictionary."""
    if not pa.types.is_floating(values.type):  # Arrow formats only floats differently
        plain_values = values.cast(pa.int64()) if pa.types.is_timestamp(values.type) else values
        encoded = plain_values.dictionary_encode()
        labels = encoded.dictionary.cast(pa.string())
        order = pc.sort_indices(labels)
        return np.argsort(np.asarray(order))[np.asarray(encoded.indices)], labels.take(order)
    unique_values = values.unique()
    strings = [
        format_map_key(None if v != v else v)
        for v in to_plain_list(unique_values, conversion_dtype(unique_values))
    ]
    sorted_strings = sorted(set(strings))
    code_by_string = {text: i for i, text in enumerate(sorted_strings)}
    dictionary_array = values.dictionary_encode()
    code_by_index = np.array([code_by_string[t] for t in strings] or [0], dtype=np.int64)
    # unique() and dictionary_encode() give values in the same order, that of first appearance.
    indexes = dictionary_array.indices.to_numpy(zero_copy_only=False)
    return code_by_index[indexes], pa.array(sorted_strings, pa.string())


def conversion_dtype(values: pa.Array) -> str:
    """Returns "float" for a float array and "" otherwise, as the dtype for value conversion."""
    return "float" if pa.types.is_floating(values.type) else ""
