"""Exact and approximate distinct counts, in memory proportional to the number of events.

If several events with the same value cover a query, only the last of them may count there. Each
interval is therefore cut off where a later one with the same value begins, and the rest is summed.
"""

from __future__ import annotations

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.collections import format_map_key
from tondo.features.algebra.compiled import to_plain_list
from tondo.features.algebra.hyperloglog import RANK_COUNT, estimate_in_turn, hash_values
from tondo.features.batch import covering
from tondo.features.batch.order import argsort_by_pair
from tondo.features.batch.queries import Intervals, Ints
from tondo.features.batch.sums import AggregateResult
from tondo.features.language.aggregations import MAX_DISTINCT_VALUES

_PAIR = np.dtype([("register", "<u2"), ("rank", "u1")])


def distinct(intervals: Intervals, values: pa.Array, entities: Ints) -> AggregateResult:
    """Counts distinct values per query. A count above 10,000 is an error."""
    intervals, values, entities = _sort_by_end(intervals, values, entities)
    codes, _ = encode_as_strings(values)
    order, pair_codes = argsort_by_pair(entities, codes)
    counts = covering.count(_remove_overlaps(intervals.chosen(order), pair_codes))
    error_mask = counts > MAX_DISTINCT_VALUES
    return AggregateResult(
        pa.array(counts, mask=error_mask), error_mask if error_mask.any() else None
    )


def _sort_by_end(
    intervals: Intervals, values: pa.Array, entities: Ints
) -> tuple[Intervals, pa.Array, Ints]:
    if intervals.has_sorted_ends:
        return intervals, values, entities
    order = np.argsort(intervals.end, kind="stable")
    return intervals.chosen(order), values.take(order), entities[order]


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


def approx_distinct(intervals: Intervals, values: pa.Array, entities: Ints) -> AggregateResult:
    """Estimates the distinct count per query from HyperLogLog registers."""
    intervals, values, entities = _sort_by_end(intervals, values, entities)
    registers, ranks = registers_and_ranks(values)
    order, pair_codes = argsort_by_pair(entities, registers)
    entries, exits = _find_register_changes(intervals.chosen(order), pair_codes, ranks[order])
    counts = estimate_in_turn(entries.tobytes(), exits.tobytes(), int(intervals.size))
    return AggregateResult(pa.array(np.frombuffer(counts, np.int64)))


def registers_and_ranks(values: pa.Array) -> tuple[Ints, Ints]:
    """Returns each value's HyperLogLog register and rank. Equal values are hashed once."""
    encoded = values.dictionary_encode()
    hashes = hash_values(to_plain_list(encoded.dictionary, conversion_dtype(values)))
    pairs = np.frombuffer(hashes, _PAIR)[np.asarray(encoded.indices)]
    return pairs["register"].astype(np.int64), pairs["rank"].astype(np.int64)


def _find_register_changes(
    intervals: Intervals, pair_codes: Ints, ranks: Ints
) -> tuple[Ints, Ints]:
    """Finds the queries at which HyperLogLog registers reach or drop below each rank.

    Positions are encoded as query · RANKS + rank, and sorted. Each rank is half as likely as the
    previous one, so the total work is twice the number of events.
    """
    starts, stops = [np.zeros(0, dtype=np.int64)], [np.zeros(0, dtype=np.int64)]
    for min_rank in range(1, int(ranks.max(initial=0)) + 1):
        indices = np.flatnonzero(ranks >= min_rank)
        intervals, pair_codes, ranks = (
            intervals.chosen(indices),
            pair_codes[indices],
            ranks[indices],
        )
        disjoint_intervals = _remove_overlaps(intervals, pair_codes)
        disjoint_intervals = disjoint_intervals.chosen(
            disjoint_intervals.first < disjoint_intervals.end
        )
        starts.append(disjoint_intervals.first * RANK_COUNT + min_rank)
        stops.append(disjoint_intervals.end * RANK_COUNT + min_rank)
    return np.sort(np.concatenate(starts)), np.sort(np.concatenate(stops))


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
