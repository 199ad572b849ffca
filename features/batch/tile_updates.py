"""Vectorized aggregation of an event block into per-entity tiles.

Sorting by entity and time makes each tile's events contiguous. Merging is associative and partials
are canonical, so the result is byte-identical to adding events one by one. Aggregations that are
not vectorized run row by row, but only on the block's own small tiles.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.algebra.compiled import (
    AggregationInput,
    CompiledAggregation,
    to_input_values,
    to_plain_list,
)
from tondo.features.algebra.decay import Decayed
from tondo.features.algebra.entity_keys import event_keys
from tondo.features.algebra.exact import ALL_FINITE, NonFiniteCounts, ScaledInt, normalize
from tondo.features.algebra.interface import Partial
from tondo.features.algebra.kinds import (
    Count,
    FirstLast,
    FloatSum,
    IntSum,
    MinMax,
    Variance,
)
from tondo.features.algebra.moments import Moments, ProductSums
from tondo.features.algebra.pairs import input_dtypes, unpack_columns
from tondo.features.algebra.ranking import Mode, Quantile, ValueCounts
from tondo.features.algebra.state import EntityState, TileFeed, TileUpdate
from tondo.features.algebra.storage import Slot
from tondo.features.algebra.tiles import add_to_tile, hop_of
from tondo.features.algebra.view import (
    EventRow,
    ViewAlgebra,
    event_sort_keys,
    id_codes,
    to_micros_array,
    typed_columns,
)
from tondo.features.batch.decay import eras_and_weights
from tondo.features.batch.digits import (
    DIGIT_BITS,
    ScaledIntegers,
    scale_floats,
    scale_integers,
    square_exactly,
)
from tondo.features.batch.order import argsort_by_code_and_time, run_starts
from tondo.features.batch.product_sums import Inputs, scaled_products
from tondo.features.batch.queries import Ints, Mask
from tondo.features.definitions.sources import Source
from tondo.features.user_code.sharing import shared_calls
from tondo.features.values.keys import key_bytes
from tondo.features.values.windows import floor_to_hop, window_start


@dataclass(frozen=True, slots=True)
class EventRuns:
    """An aggregation's input events, grouped into contiguous runs sorted by time.

    ``starts`` contains each run's start index. ``rows`` indexes into ``columns`` and ``values``,
    and only selects non-null values. ``times`` contains the event times (µs).
    """

    slot: CompiledAggregation
    columns: Mapping[str, pa.Array]
    source: Source
    values: pa.Array | None
    times: Ints
    rows: Ints
    starts: Ints

    @property
    def ends(self) -> Ints:
        """The exclusive end index of each run."""
        return np.append(self.starts[1:], len(self.rows))

    def numbers(self) -> npt.NDArray[Any]:
        """Returns the values in run order, with timestamps in µs and −0.0 normalized."""
        assert self.values is not None, "all aggregations except count require values"
        values = self.values.take(pa.array(self.rows))  # nulls would turn all into floats
        values = values.cast(pa.int64()) if self.slot.dtype == "time" else values
        numbers = np.asarray(values.to_numpy(zero_copy_only=False))
        return numbers + 0.0 if self.slot.dtype == "float" else numbers

    def sum_per_run(self, numbers: npt.NDArray[Any]) -> list[Any]:
        """Sums ``numbers`` within each run."""
        totals: list[Any] = np.add.reduceat(numbers, self.starts).tolist()
        return totals


def _count_partials(runs: EventRuns) -> list[Partial]:
    counts: list[Partial] = (runs.ends - runs.starts).tolist()
    return counts


def _int_sum_partials(runs: EventRuns) -> list[Partial]:
    integers = scale_integers(runs.numbers().astype(np.int64))
    return list(zip(_count_partials(runs), _exact_run_sums(runs, integers), strict=True))


def _float_sum_partials(runs: EventRuns) -> list[Partial]:
    numbers = runs.numbers()
    is_finite = np.isfinite(numbers)
    integers = scale_floats(np.where(is_finite, numbers, 0.0))
    totals, others = _scaled_sums(runs, integers), _count_non_finite(runs, numbers, is_finite)
    return [
        (count, mantissa, exponent, other)
        for count, (mantissa, exponent), other in zip(
            _count_partials(runs), totals, others, strict=True
        )
    ]


def _variance_partials(runs: EventRuns) -> list[Partial]:
    numbers = runs.numbers()
    if runs.slot.dtype == "float":
        is_finite = np.isfinite(numbers)
        integers = scale_floats(np.where(is_finite, numbers, 0.0))
    else:
        is_finite = np.ones(len(numbers), dtype=bool)
        integers = scale_integers(numbers.astype(np.int64))
    sums, squares = _scaled_sums(runs, integers), _scaled_sums(runs, square_exactly(integers))
    non_finite_counts = _count_non_finite(runs, numbers, is_finite)
    return list(zip(_count_partials(runs), sums, squares, non_finite_counts, strict=True))


def _statistic_partials(runs: EventRuns) -> list[Partial]:
    assert isinstance(runs.slot.inner, Moments)
    return _product_sums(runs, runs.slot.inner, _inputs(runs))


def _decayed_partials(runs: EventRuns) -> list[Partial]:
    algebra = runs.slot.inner
    assert isinstance(algebra, Decayed)
    eras, weights = eras_and_weights(runs.times, algebra.half_life)
    starts = np.union1d(runs.starts, run_starts(eras))
    sums = _product_sums(replace(runs, starts=starts), algebra.sums, [*_inputs(runs), weights])
    partials = [(entry,) for entry in zip(eras[starts].tolist(), sums, strict=True)]
    return _merge_runs(runs, partials, np.searchsorted(starts, runs.starts))


def _inputs(runs: EventRuns) -> Inputs:
    assert runs.values is not None, "all aggregations except count require values"
    return unpack_columns(runs.values.take(runs.rows), input_dtypes(runs.slot.dtype))


def _product_sums(runs: EventRuns, sums: ProductSums, inputs: Inputs) -> list[Partial]:
    products, is_non_finite = scaled_products(inputs, sums.products)
    totals = [_scaled_sums(runs, product) for product in products]
    non_finite_counts = runs.sum_per_run(is_non_finite.astype(np.int64))
    return list(zip(_count_partials(runs), non_finite_counts, *totals, strict=True))


def _value_count_partials(runs: EventRuns) -> list[Partial]:
    algebra = runs.slot.inner
    assert isinstance(algebra, ValueCounts)
    if isinstance(algebra, Quantile):
        values = runs.numbers().astype(np.float64).tolist()
    else:
        values = _python_values(runs, runs.rows)
    bounds = zip(runs.starts.tolist(), runs.ends.tolist(), strict=True)
    return [algebra.count_entries(values[start:end]) for start, end in bounds]


def _min_max_partials(runs: EventRuns) -> list[Partial]:
    if runs.slot.dtype == "str":
        return _merge_runs(
            runs, [(value,) for value in _python_values(runs, runs.rows)], runs.starts
        )
    ufunc = np.maximum if runs.slot.spec.kind == "max" else np.minimum
    extremes = ufunc.reduceat(runs.numbers(), runs.starts).tolist()
    sizes = _count_partials(runs)
    # As in the algebra: merging makes every NaN the same, but a single value keeps its bits.
    return [
        (value if value == value or size == 1 else math.nan,)
        for value, size in zip(extremes, sizes, strict=True)
    ]


def _first_last_partials(runs: EventRuns) -> list[Partial]:
    """Computes first-k or last-k partials, skipping events that cannot be in the result."""
    k, times = runs.slot.spec.k or 1, runs.times
    sizes = runs.ends - runs.starts
    if runs.slot.spec.kind == "last":
        cutoff_times = times[np.maximum(runs.starts, runs.ends - k)]
        is_candidate = times >= np.repeat(cutoff_times, sizes)
    else:
        cutoff_times = times[np.minimum(runs.ends, runs.starts + k) - 1]
        is_candidate = times <= np.repeat(cutoff_times, sizes)
    rows = runs.rows[is_candidate]
    indices = pa.array(rows)
    names = (runs.source.event_time, runs.source.available_at, runs.source.sequence)
    order_columns = {name: runs.columns[name].take(indices) for name in names if name is not None}
    values = zip(
        event_sort_keys(order_columns, runs.source), _python_values(runs, rows), strict=True
    )
    starts = np.concatenate([[0], np.cumsum(np.add.reduceat(is_candidate, runs.starts))[:-1]])
    return _merge_runs(runs, [((*order, value),) for order, value in values], starts)


def _merge_runs(runs: EventRuns, partials: list[Partial], starts: Ints) -> list[Partial]:
    """Merges the partials of each run."""
    merge = runs.slot.inner.merge
    merged_partials = []
    for start, end in zip(starts.tolist(), [*starts[1:].tolist(), len(partials)], strict=True):
        run_partial = partials[start]
        for partial in partials[start + 1 : end]:
            run_partial = merge(run_partial, partial)
        merged_partials.append(run_partial)
    return merged_partials


def _python_values(runs: EventRuns, rows: Ints) -> list[Any]:
    assert runs.values is not None, "all aggregations except count require values"
    return to_plain_list(runs.values.take(pa.array(rows)), runs.slot.dtype)


def _exact_run_sums(runs: EventRuns, integers: ScaledIntegers) -> list[int]:
    """Returns each run's sum as an arbitrary-precision integer."""
    lowest_digits, *higher_digits = (runs.sum_per_run(digit) for digit in integers.digits())
    totals: list[int] = lowest_digits
    for digit_index, digits in enumerate(higher_digits, 1):
        shift = DIGIT_BITS * digit_index
        totals = [total + (digit << shift) for total, digit in zip(totals, digits, strict=True)]
    return totals


def _scaled_sums(runs: EventRuns, integers: ScaledIntegers) -> list[ScaledInt]:
    exponent = integers.exponent
    return [normalize(total, exponent) for total in _exact_run_sums(runs, integers)]


def _count_non_finite(
    runs: EventRuns, numbers: npt.NDArray[Any], is_finite: Mask
) -> list[NonFiniteCounts]:
    if is_finite.all():
        return [ALL_FINITE] * len(runs.starts)
    masks = (np.isnan(numbers), np.isposinf(numbers), np.isneginf(numbers))
    counts = zip(*(runs.sum_per_run(mask.astype(np.int64)) for mask in masks), strict=True)
    return [run_counts if any(run_counts) else ALL_FINITE for run_counts in counts]


VECTORIZED_AGGREGATORS: Mapping[type, Callable[[EventRuns], list[Partial]]] = {
    Count: _count_partials,
    IntSum: _int_sum_partials,
    FloatSum: _float_sum_partials,
    Variance: _variance_partials,
    Moments: _statistic_partials,
    Decayed: _decayed_partials,
    Mode: _value_count_partials,
    Quantile: _value_count_partials,
    MinMax: _min_max_partials,
    FirstLast: _first_last_partials,
}
"""The vectorized implementation for each algebra class."""


@dataclass(frozen=True, slots=True)
class TileUpdates:
    """The changes that one event block makes to entity states.

    ``newest`` is each entity's latest available_at (µs), and ``by_slot`` lists the updates per
    aggregation, sorted by entity. ``waiting`` contains future-dated events (event time after
    available_at), which the other fields exclude.
    """

    keys: list[bytes]
    newest: list[int]
    by_slot: list[list[TileUpdate]]
    waiting: list[EventRow]

    @property
    def affected_keys(self) -> set[bytes]:
        """The keys of the entities affected by these updates."""
        return {*self.keys, *(row.key for row in self.waiting)}

    def apply_to(self, states: Mapping[bytes, EntityState]) -> None:
        """Applies the updates. ``states`` must contain all ``affected_keys``."""
        feed = TileFeed(self.by_slot, self.newest)
        for key in self.keys:
            feed.merge_next(states[key])
        for row in self.waiting:
            states[row.key].add(row)


@shared_calls()
def tile_updates(algebra: ViewAlgebra, events: pa.Table, settled: int | None = None) -> TileUpdates:
    """Computes the tile updates for well-formed events, ignoring events without a key.

    ``settled`` is the time (µs) at which the states will be settled. Tiles that are outside all
    windows by then are not computed.
    """
    columns = typed_columns(events, algebra.source, algebra.columns)
    times = to_micros_array(columns[algebra.source.event_time])
    available_times = to_micros_array(columns[algebra.source.available_at])
    is_future = times > available_times
    future_events = (
        list(algebra.rows(events.filter(pa.array(is_future)))) if is_future.any() else []
    )
    key_columns = event_keys(algebra.view, pa.table(columns))
    rows, entities, keys = group_by_entity(key_columns, times, ~is_future)
    if not len(rows):
        return TileUpdates([], [], [[] for _ in algebra.slots], future_events)
    block = _EventBlock(algebra.source, columns, times, rows, entities)
    newest_times = np.maximum.reduceat(available_times[rows], run_starts(entities)).tolist()
    return TileUpdates(
        keys,
        newest_times,
        [
            block.tile_updates(slot, stored, settled) if stored.is_owner else []
            for slot, stored in zip(algebra.slots, algebra.slots.storage.slots, strict=True)
        ],
        future_events,
    )


@dataclass(frozen=True, slots=True)
class _EventBlock:
    """Event columns, with row indices sorted by entity and time."""

    source: Source
    columns: dict[str, pa.Array]
    times: Ints
    rows: Ints
    entities: Ints

    def tile_updates(
        self, slot: CompiledAggregation, stored: Slot, min_query_time: int | None
    ) -> list[TileUpdate]:
        """Computes the tile updates for one aggregation."""
        inputs = slot.take(self.columns, len(self.times))
        if inputs.placed is not None:
            return self._aggregate_row_by_row(slot, stored, inputs, inputs.placed[self.rows])
        mask, lookback = inputs.chosen[self.rows], slot.spec.lookback
        if min_query_time is not None and lookback is not None and slot.hop is not None:
            start = window_start(min_query_time, lookback, slot.segment or slot.hop)
            mask &= self.times[self.rows] >= start
        aggregate_runs = VECTORIZED_AGGREGATORS.get(type(slot.inner))
        is_vectorizable = inputs.failed is None and inputs.groups is None and inputs.signs is None
        if aggregate_runs is None or not is_vectorizable:
            return self._aggregate_row_by_row(slot, stored, inputs, mask)
        if inputs.values is not None and inputs.values.null_count:
            mask &= inputs.values.is_valid().to_numpy(zero_copy_only=False)[self.rows]
        rows, entities = self.rows[mask], self.entities[mask]
        if not len(rows):
            return []
        times = self.times[rows]
        hops = np.zeros_like(times) if slot.hop is None else floor_to_hop(times, slot.hop)
        starts = run_starts(entities, hops)
        runs = EventRuns(slot, self.columns, self.source, inputs.values, times, rows, starts)
        tiles = aggregate_runs(runs)
        if slot.can_fail:
            tiles = [(0, partial) for partial in tiles]
        if slot.hop is None:
            tiles = list(zip(tiles, times[runs.ends - 1].tolist(), strict=True))
        return list(zip(entities[starts].tolist(), hops[starts].tolist(), tiles, strict=True))

    def _aggregate_row_by_row(
        self, slot: CompiledAggregation, stored: Slot, inputs: AggregationInput, mask: Mask
    ) -> list[TileUpdate]:
        values = to_input_values(inputs, slot.dtype)
        sort_keys = list(event_sort_keys(self.columns, self.source))
        tiles: dict[tuple[int, int], Partial] = {}
        for row, entity in zip(self.rows[mask].tolist(), self.entities[mask].tolist(), strict=True):
            if values[row] is not None:
                place = entity, hop_of(stored, sort_keys[row][0])
                tiles[place] = add_to_tile(stored, tiles.get(place), values[row], sort_keys[row])
        return [(entity, hop, tile) for (entity, hop), tile in tiles.items()]


def group_by_entity(
    columns: list[pa.Array], times: Ints, is_selected: Mask
) -> tuple[Ints, Ints, list[bytes]]:
    """Sorts selected rows that have a key. Returns the rows, entity indices and keys."""
    codes = np.zeros(len(times), dtype=np.int64)
    for column in columns:
        column_codes = id_codes(column)
        is_selected = is_selected & (column_codes >= 0)
        codes = codes * (int(column_codes.max(initial=0)) + 1) + column_codes
        if column is not columns[-1]:  # renumbered, so that products of sizes fit into 64 bits
            codes = np.unique(codes, return_inverse=True)[1]
    rows = np.flatnonzero(is_selected)
    if not len(rows):
        return rows, rows, []
    rows = rows[argsort_by_code_and_time(codes[rows], times[rows])]
    starts = run_starts(codes[rows])
    first_rows = pa.array(rows[starts])
    key_values = [to_plain_list(column.take(first_rows), "") for column in columns]
    keys = [key_bytes(key) or b"" for key in zip(*key_values, strict=True)]
    sizes = np.diff(starts, append=len(rows))
    return rows, np.repeat(np.arange(len(starts)), sizes), keys
