"""Computes a view's point-in-time features for a spine in one vectorized pass."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.compiled import CompiledAggregation
from tondo.features.algebra.entity_keys import event_keys, lookup_keys
from tondo.features.algebra.fact_rows import deduplicate_facts
from tondo.features.algebra.view import ViewAlgebra, to_micros_array, typed_columns, valid_events
from tondo.features.batch.history import EventHistory, EventTimings
from tondo.features.batch.latest import LatestValues, Timeline, has_only_latest_values
from tondo.features.batch.map_lookups import requested_keys
from tondo.features.batch.map_reductions import Reductions, extract_reductions
from tondo.features.batch.previous_events import with_previous
from tondo.features.batch.queries import (
    Ints,
    Mask,
    SpineQueries,
    entity_codes,
    find_rows,
    to_contiguous,
    to_int64_array,
)
from tondo.features.batch.reachable_events import aggregates_function_results, reachable_events
from tondo.features.batch.request_events import RequestEvents
from tondo.features.batch.retractions import match_retractions
from tondo.features.batch.series import WindowSeries, window_events
from tondo.features.batch.sums import AggregateResult
from tondo.features.definitions.plan import ViewPlan
from tondo.features.definitions.sources import Source
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.compile_columns import compile_columns
from tondo.features.language.derivation import feature_references
from tondo.features.language.expressions import Expr
from tondo.features.user_code.sharing import shared_calls
from tondo.features.values.dtypes import DType, to_arrow

AS_OF_COLUMN = "__as_of"
"""Name of the column containing each row's as-of timestamp."""


@dataclass(frozen=True, slots=True)
class PointInTimeFeatures:
    """Point-in-time feature columns, with masks for the values that could not be computed.

    ``coarse`` names the features that depend on a quantile that rounds too much.
    """

    columns: dict[str, pa.Array]
    errors: dict[str, Mask]
    coarse: frozenset[str] = frozenset()


@shared_calls()
def features_as_of(
    plan: ViewPlan,
    events: pa.Table,
    spine: pa.Table,
    *,
    inclusive: bool = False,
    lag: int = 0,
    delay: int = 0,
    known_from: Ints | None = None,
) -> PointInTimeFeatures:
    """Computes a view's features for each spine row (key columns and ``AS_OF_COLUMN``), in order.

    Rows with a null key or timestamp get null features. Values that fail to compute are null and
    flagged in ``errors``. With ``inclusive``, events at exactly the as-of time are included.
    ``lag`` is the offset in µs from ``AS_OF_COLUMN`` to the row's own timestamp. Events count
    ``delay`` µs after they arrive.

    ``known_from`` gives each event's arrival time in µs. If it is passed, the caller must already
    have removed malformed, late and duplicate events.
    """
    events, known_from = _prepare_events(plan, events, known_from, delay)
    spine_keys, times = _keys_and_times(plan, spine)
    has_query = _all_valid([*spine_keys, times])
    spine_codes, event_codes, entity_count = entity_codes(spine_keys, event_keys(plan.view, events))
    if 2 * np.count_nonzero(event_codes >= 0) < len(event_codes):
        # Most events are of entities that the spine does not have: drop them before computing.
        is_queried = event_codes >= 0
        events = events.filter(pa.array(is_queried))
        event_codes, known_from = event_codes[is_queried], known_from[is_queried]
    events = with_previous(plan.view, events, plan.aggregations.values())
    if aggregates_function_results(plan):
        is_reachable = reachable_events(
            plan,
            event_codes,
            to_micros_array(events.column(plan.view.source.event_time)),
            spine_codes[has_query],
            to_int64_array(times)[has_query],
        )
        if not is_reachable.all():
            events = events.filter(pa.array(is_reachable))
            event_codes, known_from = event_codes[is_reachable], known_from[is_reachable]
    timings = _event_timings(plan.view.source, events, known_from)
    reduced_plan, coarse_quantiles = plan, set[str]()
    if has_only_latest_values(plan):
        timeline = Timeline(event_codes, timings, entity_count)
        ranges = timeline.search(
            np.where(has_query, spine_codes, -1), to_int64_array(times), inclusive
        )
        results: Iterable[tuple[str, AggregateResult]] = (
            (name, values.look_up(ranges))
            for name, values in _latest_values(plan, events, timeline)
        )
    else:
        queries = SpineQueries(spine_codes, to_int64_array(times), has_query, entity_count)
        history = EventHistory.build(event_codes, timings, queries, inclusive=inclusive, lag=lag)
        coarse_quantiles = history.coarse_quantiles
        requests = RequestEvents(
            plan, events, spine, history, timings.entered if inclusive else None
        )
        reduced_plan, reductions = extract_reductions(plan)
        results = _compute_aggregations(reduced_plan, events, history, requests, reductions, spine)
    del spine_codes, event_codes, timings  # frees their memory before the results are computed
    features = _finish_features(reduced_plan, results, times, has_query, lag)
    return replace(features, coarse=_dependent_features(plan, coarse_quantiles))


class LatestValueIndex:
    """A view's events, sorted once for many spines. Requires ``has_only_latest_values(plan)``.

    The arguments and results are those of ``features_as_of``. Threads may share an index.
    """

    @shared_calls()
    def __init__(
        self, plan: ViewPlan, events: pa.Table, known_from: Ints | None = None, delay: int = 0
    ) -> None:
        events, known_from = _prepare_events(plan, events, known_from, delay)
        events = with_previous(plan.view, events, plan.aggregations.values())
        keys = event_keys(plan.view, events)
        codes, _, entity_count = entity_codes(keys, [column[:0] for column in keys])
        row_by_code = np.empty(entity_count + 1, dtype=np.int64)  # the last is for code −1
        row_by_code[codes] = np.arange(len(codes))
        self._plan = plan
        self._entities = [column.take(pa.array(row_by_code[:-1])) for column in keys]
        timings = _event_timings(plan.view.source, events, known_from)
        self._timeline = Timeline(codes, timings, entity_count)
        self._values = dict(_latest_values(plan, events, self._timeline))

    def features_as_of(
        self, spine: pa.Table, *, inclusive: bool = False, lag: int = 0
    ) -> PointInTimeFeatures:
        """Computes the view's features for each spine row, in order."""
        keys, times = _keys_and_times(self._plan, spine)
        has_query = _all_valid([*keys, times])
        codes = np.where(has_query, find_rows(keys, self._entities), -1)
        ranges = self._timeline.search(codes, to_int64_array(times), inclusive)
        results = ((name, values.look_up(ranges)) for name, values in self._values.items())
        return _finish_features(self._plan, results, times, has_query, lag)


def _finish_features(
    plan: ViewPlan,
    results: Iterable[tuple[str, AggregateResult]],
    times: pa.Array,
    has_query: Mask,
    lag: int,
) -> PointInTimeFeatures:
    """Adds the derived features to the aggregations' results, which are in spine order."""
    columns, errors = {}, {}
    for name, result in results:
        columns[name] = result.values.cast(to_arrow(plan.dtypes[name]))
        if result.errors is not None:
            errors[name] = result.errors
    query_times = times if lag == 0 else pc.add(times, pa.scalar(lag, pa.duration("us")))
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


def _dependent_features(plan: ViewPlan, aggregations: Iterable[str]) -> frozenset[str]:
    names = set(aggregations)
    for name, expr in plan.derived:
        if names and not names.isdisjoint(feature_references(expr)):
            names.add(name)
    return frozenset(names.intersection(plan.features))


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


def _prepare_events(
    plan: ViewPlan, events: pa.Table, known_from: Ints | None, delay: int
) -> tuple[pa.Table, Ints]:
    """Returns the events that count, and their arrival times plus ``delay``."""
    source = plan.view.source
    # Columns that several steps read are combined once. Latest values are read one at a time.
    if has_only_latest_values(plan):
        for name, column in typed_columns(
            events, source, [*{source.event_time, source.available_at}]
        ).items():
            events = events.set_column(events.column_names.index(name), name, column)
    else:
        events = events.combine_chunks()
    if known_from is None:
        events = valid_events(events, source)
    if source.has_facts:
        events = deduplicate_facts(events, plan.view)
    if known_from is None or source.has_facts:
        known_from = to_micros_array(events.column(source.available_at))
    return match_retractions(plan.view, events, known_from + delay if delay else known_from)


def _keys_and_times(plan: ViewPlan, spine: pa.Table) -> tuple[list[pa.Array], pa.Array]:
    keys = lookup_keys(plan, spine)
    return keys, to_contiguous(spine.column(AS_OF_COLUMN))


def _all_valid(columns: Sequence[pa.Array]) -> Mask:
    """Returns a mask of the rows without a null."""
    is_valid = np.ones(len(columns[0]), dtype=bool)
    for column in columns:
        if column.null_count:
            is_valid &= column.is_valid().to_numpy(zero_copy_only=False)
    return is_valid


def _event_timings(source: Source, events: pa.Table, visible_from: Ints) -> EventTimings:
    sequence = None
    if source.sequence is not None:
        sequence = typed_columns(events, source, [source.sequence])[source.sequence]
    event_times = to_micros_array(events.column(source.event_time))
    available_at = to_micros_array(events.column(source.available_at))
    has_delays = (visible_from > event_times).any()
    visible_at = np.maximum(event_times, visible_from) if has_delays else event_times
    return EventTimings(event_times, available_at, visible_at, sequence)


def _latest_values(
    plan: ViewPlan, events: pa.Table, timeline: Timeline
) -> Iterator[tuple[str, LatestValues]]:
    source = plan.view.source
    sign_columns = [] if source.before_image is None else [source.before_image]
    for slot in ViewAlgebra(plan.view, plan.aggregations).slots:
        columns = typed_columns(events, source, [*slot.spec.columns(), *sign_columns])
        yield slot.name, LatestValues(timeline, slot.take(columns, events.num_rows), plan.view.ttl)


def _compute_aggregations(
    plan: ViewPlan,
    events: pa.Table,
    history: EventHistory,
    requests: RequestEvents,
    reductions: Mapping[str, Reductions],
    spine: pa.Table,
) -> Iterator[tuple[str, AggregateResult]]:
    """Yields results in spine order, reusing work for the same expression and window."""
    algebra, queries = ViewAlgebra(plan.view, plan.aggregations), history.questions
    columns = typed_columns(events, algebra.source, algebra.columns)
    map_keys, row_count = requested_keys(spine, queries), spine.num_rows
    for slots_by_window in _group_by_expression(algebra.slots):
        inputs = slots_by_window[0][0].take(columns, events.num_rows)
        for slots in slots_by_window:
            ttl = algebra.view.ttl if slots[0].window is None else None
            results: Iterable[tuple[str, AggregateResult]]
            if slots[0].spec.includes_request:
                names = [slot.name for slot in slots]
                results = zip(names, requests.aggregate(slots, inputs, ttl), strict=True)
            else:
                visible_events = window_events(slots[0], inputs, history)
                series = WindowSeries(visible_events, inputs, history, ttl)
                results = series.answers(slots, reductions, map_keys)
            for name, result in results:
                errors = (
                    None
                    if result.errors is None
                    else queries.scatter_mask(result.errors, row_count)
                )
                yield name, AggregateResult(queries.scatter(result.values, row_count), errors)


def _group_by_expression(
    slots: Sequence[CompiledAggregation],
) -> list[list[list[CompiledAggregation]]]:
    """Groups aggregations by their input expression and filter, then by window."""
    groups: dict[Aggregation, dict[object, list[CompiledAggregation]]] = {}
    for slot in slots:
        spec = slot.spec.whole_event()
        input_spec = replace(spec, kind="", k=None, quantiles=(), window=None, ending=None)
        groups.setdefault(input_spec, {}).setdefault((slot.window, slot.spec.ending), []).append(
            slot
        )
    return [list(windows.values()) for windows in groups.values()]
