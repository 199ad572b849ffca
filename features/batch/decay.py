"""Point-in-time decayed means and sums, as ``algebra.decay`` defines them."""

from __future__ import annotations

import numpy as np
import pyarrow as pa

from tondo.features.algebra.decay import ERA_HALF_LIVES, Decayed, weight_at
from tondo.features.batch import covering
from tondo.features.batch.big_integers import BigIntegers, round_quotient
from tondo.features.batch.digits import Floats
from tondo.features.batch.order import Ints, argsort_by_pair, block_slices, run_starts
from tondo.features.batch.product_sums import Inputs, sum_products, zero_non_finite
from tondo.features.batch.queries import Intervals
from tondo.features.batch.sums import AggregateResult

_FACTOR_EXPONENT = -52


def decayed(
    algebra: Decayed,
    intervals: Intervals,
    values: pa.Array,
    entities: Ints,
    times: Ints,
    query_times: Ints,
) -> AggregateResult:
    """Returns the decayed mean or sum per query. ``times`` are the event times (µs)."""
    if not len(times):
        return AggregateResult(pa.nulls(intervals.size, pa.float64()))
    numbers = np.asarray(values if pa.types.is_floating(values.type) else values.cast(pa.int64()))
    eras, weights = eras_and_weights(times, algebra.half_life)
    newest_era = int(eras.max())
    if eras.min() >= newest_era - 1:  # no event is too old for any query
        weights[eras < newest_era] *= 2.0**-ERA_HALF_LIVES
        query_eras = np.full(intervals.size, newest_era)
        results = _divide_sums(algebra, intervals, (numbers, weights), query_eras, query_times)
    else:
        queries, query_eras, copies, copy_intervals = _split_by_era(intervals, entities, eras)
        events = copies >> 1
        weights = weights[events] * np.where(copies & 1, 2.0**-ERA_HALF_LIVES, 1.0)
        results = np.zeros(intervals.size)
        results[queries] = _divide_sums(
            algebra, copy_intervals, (numbers[events], weights), query_eras, query_times[queries]
        )
    return AggregateResult(pa.array(results, mask=covering.count(intervals) == 0))


def eras_and_weights(times: Ints, half_life: int) -> tuple[Ints, Floats]:
    """Returns the era of each time (µs), and its weight relative to the start of that era."""
    eras, weights = np.empty_like(times), np.empty(len(times))
    for block in block_slices(len(times)):
        factors, exponents = weight_at(times[block], half_life)
        eras[block] = exponents // ERA_HALF_LIVES
        exponents -= eras[block] * ERA_HALF_LIVES
        weights[block] = np.ldexp(factors, exponents.astype(np.int32))
    return eras, weights


def _split_by_era(
    intervals: Intervals, entities: Ints, eras: Ints
) -> tuple[Ints, Ints, Ints, Intervals]:
    """Sorts the queries that have events by entity and by the era of their newest event.

    Event ``i`` then counts for two ranges: as copy ``2i`` in its own era, and as copy ``2i + 1`` in
    the next. Returns the queries, their eras, the copies that count, and the copies' intervals.
    """
    order, pairs = argsort_by_pair(entities, eras)
    intervals, era_by_pair = intervals.chosen(order), eras[order[run_starts(pairs)]]
    newest_pairs, stride = covering.max_keys(intervals, pairs), intervals.size + 1
    queries = np.flatnonzero(newest_pairs >= 0)
    queries = queries[np.argsort(newest_pairs[queries], kind="stable")]
    keys = newest_pairs[queries] * stride + queries
    has_next = np.append(np.diff(era_by_pair) == 1, False)[pairs]
    copies = np.flatnonzero(np.column_stack([np.ones_like(has_next), has_next]))
    events, steps = copies >> 1, copies & 1
    shifts = (pairs[events] + steps) * stride
    first = np.searchsorted(keys, shifts + intervals.first[events])
    end = np.searchsorted(keys, shifts + intervals.end[events])
    used = np.flatnonzero(first < end)
    return (
        queries,
        era_by_pair[newest_pairs[queries]],
        (2 * order[events] + steps)[used],
        Intervals(first[used], end[used], len(queries)),
    )


def _divide_sums(
    algebra: Decayed, intervals: Intervals, inputs: Inputs, query_eras: Ints, query_times: Ints
) -> Floats:
    """Computes the results from values, and weights that are relative to the queries' eras."""
    inputs, is_non_finite = zero_non_finite(inputs)
    results = np.zeros(intervals.size)
    for queries, sums, exponents in sum_products(intervals, inputs, algebra.sums.products):
        if algebra.is_mean:
            results[queries] = round_quotient(sums[:1], sums[1:], exponents[0])
            continue
        factors, half_lives = weight_at(query_times[queries], algebra.half_life)
        divisor = BigIntegers.from_numbers(factors, _FACTOR_EXPONENT)
        ages = half_lives - query_eras[queries] * ERA_HALF_LIVES
        results[queries] = round_quotient(sums, [divisor], sum(exponents) - _FACTOR_EXPONENT - ages)
    if is_non_finite.any():
        results[covering.count(intervals.chosen(is_non_finite)) > 0] = np.nan
    return results
