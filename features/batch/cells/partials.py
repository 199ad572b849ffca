"""Computes and encodes an aggregation's partial for every suffix of a block of events.

Each encoder mirrors the ``write`` method of one algebra. Other algebras and retractions are
aggregated row by row, by the algebra itself.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.bytes import BinaryWriter, encode_integer
from tondo.features.algebra.collections import Distinct, Quantiles, ValueHistogram
from tondo.features.algebra.compiled import AggregationInput, CompiledAggregation, to_input_values
from tondo.features.algebra.decay import Decayed
from tondo.features.algebra.hyperloglog import REGISTER_COUNT, HyperLogLog, to_sketch
from tondo.features.algebra.kinds import Count, FirstLast, FloatSum, IntSum, MinMax, Variance
from tondo.features.algebra.lists import to_sortable_array
from tondo.features.algebra.moments import Moments, ProductSums
from tondo.features.algebra.pairs import unpack_columns
from tondo.features.algebra.ranking import (
    MAX_EXACT_VALUES,
    MAX_ROUNDED_VALUES,
    Mode,
    Quantile,
)
from tondo.features.algebra.view import event_sort_keys, to_micros_array
from tondo.features.batch.cells.encoding import (
    Encoded,
    byte_lengths,
    choose,
    concatenate,
    encode_big_integers,
    encode_fixed,
    encode_integers,
    encode_values,
)
from tondo.features.batch.cells.suffixes import KeyRuns, Suffixes, encode_entries
from tondo.features.batch.decay import eras_and_weights
from tondo.features.batch.digits import Floats, scale_floats, scale_integers, square_exactly
from tondo.features.batch.distinct import registers_and_ranks
from tondo.features.batch.order import Ints, Mask, run_starts, sort_tied_runs
from tondo.features.batch.product_sums import Inputs, scaled_products
from tondo.features.batch.rounding import bucket_indexes, round_numbers
from tondo.features.definitions.sources import Source
from tondo.features.language.aggregations import (
    MAX_DISTINCT_VALUES,
    MAX_GROUPS,
    MAX_HISTOGRAM_ENTRIES,
)


@dataclass(frozen=True, slots=True)
class _Selection:
    """The ``rows`` of a block that an aggregation reads."""

    slot: CompiledAggregation
    source: Source
    columns: Mapping[str, pa.Array]
    inputs: AggregationInput
    rows: Ints
    is_newest_first: bool = False

    def select(self, rows: Ints | Mask) -> _Selection:
        return replace(self, rows=self.rows[rows])

    def column(self, name: str) -> pa.Array:
        return _to_plain_array(self.columns[name].take(self.rows))

    def times(self, name: str) -> Ints:
        return to_micros_array(self.columns[name])[self.rows]

    def values(self) -> pa.Array:
        assert self.inputs.values is not None, "all aggregations except count require values"
        return _to_plain_array(self.inputs.values.take(self.rows))


_Encoder = Callable[[_Selection, Suffixes], Encoded]


def encode_partials(
    slot: CompiledAggregation,
    source: Source,
    columns: Mapping[str, pa.Array],
    inputs: AggregationInput,
    suffixes: Suffixes,
    *,
    is_newest_first: bool = False,
) -> Encoded:
    """Returns the encoded partial of each suffix. The suffixes must be in ascending order."""
    events = _Selection(
        slot, source, columns, inputs, np.arange(len(inputs.chosen)), is_newest_first
    )
    if not _is_vectorizable(events):
        return _encode_row_by_row(events, suffixes)
    is_failed = np.zeros_like(inputs.chosen) if inputs.failed is None else inputs.failed
    mask = inputs.chosen & ~is_failed
    encode = _encode_non_null if inputs.groups is None else _encode_groups
    encoded = encode(events.select(mask), suffixes.filter(mask))
    if slot.can_fail:
        return concatenate(encode_integers(suffixes.sum(is_failed)), encoded)
    return encoded


def _is_vectorizable(events: _Selection) -> bool:
    inputs, algebra = events.inputs, type(events.slot.inner)
    has_retractions = inputs.signs is not None and bool((inputs.signs < 0).any())
    return algebra in _ENCODERS and not has_retractions


def _encode_row_by_row(events: _Selection, suffixes: Suffixes) -> Encoded:
    """Works backward, so that each suffix adds only its first hop to the one after it."""
    algebra = events.slot.algebra
    values = to_input_values(events.inputs, events.slot.dtype)
    sort_keys = list(event_sort_keys(events.columns, events.source))
    encoded, merged, hop_end, entity_end = [], algebra.empty(), 0, 0
    for start, end in zip(
        suffixes.starts[::-1].tolist(), suffixes.ends[::-1].tolist(), strict=True
    ):
        if end != entity_end:
            merged, hop_end, entity_end = algebra.empty(), end, end
        tile = algebra.empty()
        for row in range(start, hop_end):
            if values[row] is not None:
                tile = algebra.add(tile, values[row], sort_keys[row])
        merged, hop_end = algebra.merge(tile, merged), start
        out = BinaryWriter()
        algebra.write(merged, out)
        encoded.append(out.done())
    return pa.array(encoded[::-1], pa.large_binary())


def _encode_non_null(events: _Selection, suffixes: Suffixes) -> Encoded:
    values = events.inputs.values
    if values is not None and values.null_count:
        mask = np.asarray(values.is_valid())[events.rows]
        events, suffixes = events.select(mask), suffixes.filter(mask)
    return _ENCODERS[type(events.slot.inner)](events, suffixes)


def _encode_count(events: _Selection, suffixes: Suffixes) -> Encoded:
    return encode_integers(suffixes.sizes)


def _encode_int_sum(events: _Selection, suffixes: Suffixes) -> Encoded:
    integers = scale_integers(np.asarray(events.values()).astype(np.int64))
    sums = encode_big_integers([suffixes.sum(digit) for digit in integers.digits()])
    return concatenate(encode_integers(suffixes.sizes), sums)


def _encode_moments(events: _Selection, suffixes: Suffixes, *, with_squares: bool) -> Encoded:
    numbers = np.asarray(events.values())
    is_finite = np.isfinite(numbers)
    if events.slot.dtype == "float":
        integers = scale_floats(np.where(is_finite, numbers, 0.0))
    else:
        integers = scale_integers(numbers.astype(np.int64))
    fields = [encode_integers(suffixes.sizes)]
    for terms in (integers, square_exactly(integers)) if with_squares else (integers,):
        digit_sums = [suffixes.sum(digit) for digit in terms.digits()]
        fields.append(encode_big_integers(digit_sums, terms.exponent))
    has_non_finite = suffixes.sum(~is_finite) > 0
    fields.append(encode_integers(has_non_finite.astype(np.int64)))
    if has_non_finite.any():
        masks = (np.isnan(numbers), np.isposinf(numbers), np.isneginf(numbers))
        counts = concatenate(*(encode_integers(suffixes.sum(mask)) for mask in masks))
        fields.append(choose(has_non_finite, counts, b""))
    return concatenate(*fields)


def _encode_statistic(events: _Selection, suffixes: Suffixes) -> Encoded:
    algebra = events.slot.inner
    assert isinstance(algebra, Moments)
    return _encode_product_sums(algebra, unpack_columns(events.values(), algebra.dtypes), suffixes)


def _encode_product_sums(sums: ProductSums, inputs: Inputs, ranges: Suffixes) -> Encoded:
    products, is_non_finite = scaled_products(inputs, sums.products)
    return concatenate(
        encode_integers(ranges.sizes),
        encode_integers(ranges.sum(is_non_finite)),
        *(encode_big_integers([*map(ranges.sum, p.digits())], p.exponent) for p in products),
    )


def _encode_decayed(events: _Selection, suffixes: Suffixes) -> Encoded:
    algebra = events.slot.inner
    assert isinstance(algebra, Decayed)
    if not len(events.rows):
        return encode_integers(suffixes.sizes)
    events, suffixes = _oldest_first(events, suffixes)
    eras, weights = eras_and_weights(events.times(events.source.event_time), algebra.half_life)
    inputs = [*unpack_columns(events.values(), [events.slot.dtype]), weights]
    era_starts, ends, newest_eras = run_starts(eras), suffixes.ends, eras[suffixes.ends - 1]
    era_counts, fields = np.zeros_like(ends), []
    for era in (newest_eras, newest_eras - 1):
        has_era = (ends > suffixes.starts) & (eras[ends - 1] == era)
        starts = np.clip(era_starts[np.searchsorted(era_starts, ends) - 1], suffixes.starts, ends)
        if has_era.any():
            sums = _encode_product_sums(algebra.sums, inputs, Suffixes(starts, ends))
            fields.append(choose(has_era, concatenate(encode_integers(era), sums), b""))
        era_counts, ends = era_counts + has_era, starts
    return concatenate(encode_integers(era_counts), *fields)


def _encode_min_max(events: _Selection, suffixes: Suffixes) -> Encoded:
    values, size = events.values(), len(events.rows)
    ranks = _rank(values)
    if events.slot.spec.kind == "max":
        ranks = np.where(ranks == 0, 0, size + 1 - ranks)  # NaN wins either way
    extremes = _lowest_ranked(values, ranks, suffixes)
    if events.slot.dtype == "float":
        # As in the algebra: merging makes every NaN the same, but a single value keeps its bits.
        extremes = pc.if_else(pc.and_(pc.is_nan(extremes), suffixes.sizes > 1), math.nan, extremes)
    return encode_values(extremes)


def _lowest_ranked(values: pa.Array, ranks: Ints | Floats, suffixes: Suffixes) -> pa.Array:
    """Returns each suffix's value with the lowest rank, or null. A rank of NaN is the highest."""
    size, best_first = len(values), np.argsort(ranks)
    places = np.empty_like(best_first)
    places[best_first] = np.arange(size)
    # Later entities get larger offsets, so that a backward running minimum restarts at each one.
    offsets = suffixes.segment_ids(size) * size
    winners = best_first[np.minimum.accumulate((places + offsets)[::-1])[::-1] - offsets]
    return values.take(winners).take(pa.array(suffixes.starts, mask=suffixes.sizes == 0))


def _oldest_first(events: _Selection, suffixes: Suffixes) -> tuple[_Selection, Suffixes]:
    if events.is_newest_first:
        size, events = len(events.rows), replace(events, rows=events.rows[::-1])
        suffixes = Suffixes(size - suffixes.ends, size - suffixes.starts)
    return events, suffixes


def _encode_first_last(events: _Selection, suffixes: Suffixes) -> Encoded:
    spec, source = events.slot.spec, events.source
    events, suffixes = _oldest_first(events, suffixes)
    events = _break_time_ties(events, suffixes)

    def encode(owners: Ints, indexes: Ints) -> Encoded:
        if spec.kind == "last":
            entries = events.select(suffixes.ends[owners] - 1 - indexes)
        else:
            entries = events.select(suffixes.starts[owners] + indexes)
        return concatenate(
            encode_fixed(entries.times(source.event_time), "<i8"),
            encode_fixed(entries.times(source.available_at), "<i8"),
            b"n" if source.sequence is None else encode_values(entries.column(source.sequence)),
            encode_values(entries.values()),
        )

    sizes = np.minimum(suffixes.sizes, spec.k or 1)
    return concatenate(encode_integers(sizes), encode_entries(sizes, encode))


def _break_time_ties(events: _Selection, suffixes: Suffixes) -> _Selection:
    """Sorts an entity's events that have the same event time by ``event_sort_key``."""
    spec, source = events.slot.spec, events.source
    times = events.times(source.event_time)
    is_boundary = np.zeros(len(times) + 1, dtype=bool)
    is_boundary[suffixes.starts] = is_boundary[suffixes.ends] = True

    def sort_keys(rows: Ints) -> list[Ints]:
        tied = events.select(rows)
        # NaNs tie even if their bits differ. This picks the same one as ``FirstLast.merge``.
        arrival = rows if spec.kind == "first" and (spec.k or 1) > 1 else -rows
        sequences = [] if source.sequence is None else [_rank(tied.column(source.sequence))]
        return [arrival, _rank(tied.values()), *sequences, tied.times(source.available_at)]

    order = np.arange(len(times))
    sort_tied_runs(order, (times[1:] == times[:-1]) & ~is_boundary[1:-1], sort_keys)
    return events.select(order)


def _encode_groups(events: _Selection, suffixes: Suffixes) -> Encoded:
    assert events.inputs.groups is not None
    groups = _to_plain_array(events.inputs.groups.take(events.rows))
    return _encode_map(events, suffixes, groups, _encode_non_null, MAX_GROUPS)


def _encode_value_counts(events: _Selection, suffixes: Suffixes, *, limit: int) -> Encoded:
    values = events.values()
    keys = pc.if_else(values.is_null(nan_is_null=True), pa.scalar(None, values.type), values)
    return _encode_map(events, suffixes, keys, _encode_count, limit)


def _encode_quantile(events: _Selection, suffixes: Suffixes) -> Encoded:
    numbers = np.asarray(events.values()).astype(np.float64)
    starts, ends, is_rounded = suffixes.starts, suffixes.ends, suffixes.sizes > MAX_EXACT_VALUES
    short = Suffixes(np.where(is_rounded, ends, starts), ends)
    exact = _encode_map(events, short, _to_keys(numbers), _encode_count, MAX_ROUNDED_VALUES)
    if not is_rounded.any():
        return exact
    long = Suffixes(np.where(is_rounded, starts, ends), ends)
    return choose(is_rounded, _encode_rounded(numbers, long), exact)


def _encode_rounded(numbers: Floats, suffixes: Suffixes) -> Encoded:
    """Counts the rounded and clamped numbers. An extreme that none of them equals gets a 0."""
    minima, maxima = extremes = np.array(
        [np.asarray(_lowest_ranked(pa.array(numbers), x, suffixes)) for x in (numbers, -numbers)]
    )
    first_keys, last_keys = np.clip(round_numbers(extremes), minima, maxima)
    needs_minimum, needs_maximum = first_keys > minima, last_keys < maxima
    minimum_entries, maximum_entries = (
        concatenate(encode_values(pa.array(x)), encode_integer(0)) for x in extremes
    )
    rounded = round_numbers(numbers)
    runs = KeyRuns(suffixes, _rank(pa.array(rounded)))

    def encode(owners: Ints, indexes: Ints) -> Encoded:
        run_ids, ranges = runs.find(owners, indexes)
        keys = np.clip(rounded[runs.last_rows[run_ids]], minima[owners], maxima[owners])
        follows_minimum = needs_minimum[owners] & (keys == first_keys[owners])
        return concatenate(
            minimum_entries.take(pa.array(owners, mask=~follows_minimum)).fill_null(b""),
            encode_values(_to_keys(keys)),
            encode_integers(ranges.sizes),
        )

    return concatenate(
        encode_integers(runs.sizes + needs_minimum + needs_maximum),
        encode_entries(runs.sizes, encode),
        choose(needs_maximum, maximum_entries, b""),
    )


def _encode_buckets(events: _Selection, suffixes: Suffixes) -> Encoded:
    buckets = bucket_indexes(np.asarray(events.values()).astype(np.float64))
    runs = KeyRuns(suffixes, buckets - buckets.min(initial=0))
    keys = encode_integers(buckets[runs.last_rows])

    def encode(owners: Ints, indexes: Ints) -> Encoded:
        run_ids, ranges = runs.find(owners, indexes)
        return concatenate(keys.take(run_ids), encode_integers(ranges.sizes))

    return concatenate(encode_integers(runs.sizes), encode_entries(runs.sizes, encode))


def _encode_sketch(events: _Selection, suffixes: Suffixes) -> Encoded:
    registers, ranks = registers_and_ranks(events.values())
    runs = KeyRuns(suffixes, registers)
    pairs = (registers | ranks << 16)[runs.order]  # as three little-endian bytes
    # Later runs get lower offsets, so that a backward running maximum restarts at each one.
    offsets = -runs.ids << 24
    highest = np.maximum.accumulate((pairs + offsets)[::-1])[::-1] - offsets

    def encode(owners: Ints, indexes: Ints) -> Encoded:
        words = highest[runs.find(owners, indexes)[1].starts].astype("<u4").view("u1")
        return encode_fixed(words.reshape(-1, 4)[:, :3].copy().view("V3").ravel(), "V3")

    sketches = encode_entries(runs.sizes, encode)
    if (is_long := byte_lengths(sketches) > REGISTER_COUNT).any():
        dense = pa.array(map(to_sketch, sketches.filter(is_long).to_pylist()), pa.large_binary())
        sketches = pc.replace_with_mask(sketches, pa.array(is_long), dense)
    return concatenate(encode_integers(byte_lengths(sketches)), sketches)


def _to_keys(numbers: Floats) -> pa.Array:
    return pa.array(numbers, mask=np.isnan(numbers))


def _encode_map(
    events: _Selection, suffixes: Suffixes, keys: pa.Array, encode_inner: _Encoder, limit: int
) -> Encoded:
    """Encodes a ``BoundedMap``."""
    runs = KeyRuns(suffixes, _rank(keys))
    events_by_run = events.select(runs.order)
    encoded_keys = encode_values(keys.take(runs.last_rows))

    def encode(owners: Ints, indexes: Ints) -> Encoded:
        run_ids, ranges = runs.find(owners, indexes)
        return concatenate(encoded_keys.take(run_ids), encode_inner(events_by_run, ranges))

    sizes = np.where(runs.sizes > limit, -1, runs.sizes)
    return concatenate(encode_integers(sizes), encode_entries(np.maximum(sizes, 0), encode))


def _rank(values: pa.Array) -> Ints:
    """Ranks the distinct values in ascending order from 1. Null and NaN get 0."""
    if pa.types.is_floating(values.type):
        ranks = np.unique(np.asarray(values), return_inverse=True)[1] + 1
    else:
        codes = values.dictionary_encode(null_encoding="encode")
        ranks = np.asarray(pc.rank(codes.dictionary).take(codes.indices)).astype(np.int64)
    return np.asarray(np.where(np.asarray(values.is_null(nan_is_null=True)), 0, ranks))


def _to_plain_array(values: pa.Array) -> pa.Array:
    """Converts times to µs, −0.0 to 0.0, and nested values to bytes, like ``to_plain_list``."""
    if pa.types.is_timestamp(values.type):
        return values.cast(pa.int64())
    return pc.add(values, 0.0) if pa.types.is_floating(values.type) else to_sortable_array(values)


_ENCODERS: Mapping[type, _Encoder] = {
    Count: _encode_count,
    IntSum: _encode_int_sum,
    FloatSum: partial(_encode_moments, with_squares=False),
    Variance: partial(_encode_moments, with_squares=True),
    Moments: _encode_statistic,
    Decayed: _encode_decayed,
    Mode: partial(_encode_value_counts, limit=MAX_DISTINCT_VALUES),
    Quantile: _encode_quantile,
    Quantiles: _encode_buckets,
    HyperLogLog: _encode_sketch,
    MinMax: _encode_min_max,
    FirstLast: _encode_first_last,
    Distinct: partial(_encode_value_counts, limit=MAX_DISTINCT_VALUES),
    ValueHistogram: partial(_encode_value_counts, limit=MAX_HISTOGRAM_ENTRIES),
}
