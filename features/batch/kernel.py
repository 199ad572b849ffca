"""Computes a view's point-in-time features for a spine in one vectorized pass."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.compiled import CompiledAggregation
from tondo.features.algebra.fact_rows import deduplicate_facts
from tondo.features.algebra.view import ViewAlgebra, to_micros_array, typed_columns, valid_events
from tondo.features.batch.history import EventHistory, EventTimings
from tondo.features.batch.queries import Ints, Mask, SpineQueries, entity_codes, to_int64_array
from tondo.features.batch.series import WindowSeries
from tondo.features.batch.sums import AggregateResult
from tondo.features.definitions.plan import ViewPlan
from tondo.features.definitions.sources import Source
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.compile_columns import compile_columns
from tondo.features.language.derivation import feature_references
from tondo.features.language.expressions import Expr
from tondo.features.values.dtypes import DType, to_arrow

AS_OF_COLUMN = "__as_of"
"""Name of the column containing each row's as-of timestamp."""


@dataclass(frozen=True, slots=True)
class PointInTimeFeatures:
    """Point-in-time feature columns, with masks for the values that could not be computed."""

    columns: dict[str, pa.Array]
    errors: dict[str, Mask]


def features_as_of(
    plan: ViewPlan,
    events: pa.Table,
    spine: pa.Table,
    *,
    inclusive: bool = False,
    lag: int = 0,
    known_from: Ints | None = None,
) -> PointInTimeFeatures:
    """Computes a view's features for each spine row (key columns and ``AS_OF_COLUMN``), in order.

    Rows with a null key or timestamp get null features. Values that fail to compute are null and
    flagged in ``errors``. With ``inclusive``, events at exactly the as-of time are included.
    ``lag`` is the offset in µs from ``AS_OF_COLUMN`` to the row's own timestamp.

    ``known_from`` gives each event's arrival time in µs. If it is passed, the caller must already
    have removed malformed, late and duplicate events.
    """
    events = events.combine_chunks()  # once, because several steps read the same columns
    if known_from is None:
        events = valid_events(events, plan.view.source)
        known_from = to_micros_array(events.column(plan.view.source.available_at))
    if plan.view.source.has_facts:
        events = deduplicate_facts(events, plan.view)
        known_from = to_micros_array(events.column(plan.view.source.available_at))
    times = spine.column(AS_OF_COLUMN).combine_chunks()
    queries, block, history = _prepare_join(plan, events, known_from, spine, times, inclusive)
    rows = spine.num_rows
    columns, errors = {}, {}
    for slot, result in _compute_aggregations(
        ViewAlgebra(plan.view, plan.aggregations), block, history
    ):
        dtype = to_arrow(plan.dtypes[slot.name])
        columns[slot.name] = queries.scatter(result.values.cast(dtype), rows)
        if result.errors is not None:
            errors[slot.name] = queries.scatter_mask(result.errors, rows)
    query_times = times if lag == 0 else pc.add(times, pa.scalar(lag, pa.duration("us")))
    has_query = queries.scatter_mask(np.ones(queries.size, dtype=bool), rows)
    for name, expr in plan.derived:
        inputs = {f"@{feature}": column for feature, column in columns.items()}
        values, error_mask = compute_derived_feature(expr, plan.schema, inputs, errors, query_times)
        columns[name] = pc.if_else(pa.array(has_query), values, pa.scalar(None, values.type))
        if error_mask is not None:
            errors[name] = error_mask & has_query
    names = plan.features
    return PointInTimeFeatures(
        {n: columns[n] for n in names}, {n: errors[n] for n in names if n in errors}
    )


def compute_derived_feature(
    expr: Expr,
    schema: Mapping[str, DType],
    columns: Mapping[str, pa.Array],
    errors: Mapping[str, Mask],
    query_times: pa.Array,
) -> tuple[pa.Array, Mask | None]:
    """Computes a derived feature and its error mask.

    A row is an error if the expression fails or one of its inputs is an error. ``errors`` maps
    input features to their masks. Error values are null.
    """
    result = compile_columns(expr, schema)(columns, query_times)
    masks = [errors[name] for name in feature_references(expr) if name in errors]
    if result.errors is not None:
        masks.append(result.errors)
    if not masks:
        return result.values, None
    mask = np.logical_or.reduce(masks)
    return pc.if_else(pa.array(mask), pa.scalar(None, result.values.type), result.values), mask


def _prepare_join(
    plan: ViewPlan,
    events: pa.Table,
    visible_from: Ints,
    spine: pa.Table,
    times: pa.Array,
    inclusive: bool,
) -> tuple[SpineQueries, pa.Table, EventHistory]:
    """Returns a spine's queries, the events relevant to them, and the sorted event history."""
    source = plan.view.source
    keys = typed_columns(events, source, plan.view.entity.keys)
    spine_keys = [spine.column(name).combine_chunks() for name in plan.key_columns]
    spine_codes, event_codes, entity_count = entity_codes(spine_keys, list(keys.values()))
    is_valid = np.asarray(times.is_valid().to_numpy(zero_copy_only=False))
    queries = SpineQueries(spine_codes, to_int64_array(times), is_valid, entity_count)
    if 2 * np.count_nonzero(event_codes >= 0) < len(event_codes):
        # Most events are of entities that the spine does not have: drop them before computing.
        rows = np.flatnonzero(event_codes >= 0)
        events = events.take(pa.array(rows))
        event_codes, visible_from = event_codes[rows], visible_from[rows]
    timings = _event_timings(source, events, visible_from)
    return queries, events, EventHistory.build(event_codes, timings, queries, inclusive=inclusive)


def _event_timings(source: Source, events: pa.Table, visible_from: Ints) -> EventTimings:
    sequence = None
    if source.sequence is not None:
        sequence = typed_columns(events, source, [source.sequence])[source.sequence]
    event_times = to_micros_array(events.column(source.event_time))
    available_at = to_micros_array(events.column(source.available_at))
    has_delays = (visible_from > event_times).any()
    visible_at = np.maximum(event_times, visible_from) if has_delays else event_times
    return EventTimings(event_times, available_at, visible_at, sequence)


def _compute_aggregations(
    algebra: ViewAlgebra, events: pa.Table, history: EventHistory
) -> Iterator[tuple[CompiledAggregation, AggregateResult]]:
    """Yields each aggregation's results, reusing work for the same expression and window."""
    columns = typed_columns(events, algebra.source, algebra.columns)
    for slots_by_window in _group_by_expression(algebra.slots):
        inputs = slots_by_window[0][0].take(columns, events.num_rows)
        for slots in slots_by_window:
            window, hop = slots[0].window, slots[0].hop
            ttl = algebra.view.ttl if window is None else None
            series = WindowSeries(window, hop, inputs, history, ttl)
            yield from ((slot, series.answer(slot)) for slot in slots)


def _group_by_expression(
    slots: Sequence[CompiledAggregation],
) -> list[list[list[CompiledAggregation]]]:
    """Groups aggregations by their input expression and filter, then by window."""
    groups: dict[Aggregation, dict[int | None, list[CompiledAggregation]]] = {}
    for slot in slots:
        input_spec = replace(slot.spec, kind="", k=None, quantiles=(), window=None)
        groups.setdefault(input_spec, {}).setdefault(slot.window, []).append(slot)
    return [list(windows.values()) for windows in groups.values()]
