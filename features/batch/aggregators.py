"""Selects the batch kernel for each kind of aggregation."""

from __future__ import annotations

from tondo.features.algebra.compiled import CompiledAggregation
from tondo.features.algebra.decay import Decayed
from tondo.features.algebra.moments import Moments
from tondo.features.algebra.ranking import Quantile
from tondo.features.batch import decay, distinct, groups, moments, picks, ranking
from tondo.features.batch.coarse_quantiles import is_rounding_coarse
from tondo.features.batch.event_values import EventValues
from tondo.features.batch.queries import Ints
from tondo.features.batch.sums import AggregateResult, count_events


def aggregate_values(
    slot: CompiledAggregation, values: EventValues, queries: Ints | None = None
) -> AggregateResult:
    """Aggregates the values that cover each position of ``values.intervals``.

    If those positions are not the spine's queries, ``queries`` has the query of each one.
    """
    spec, algebra, intervals = slot.spec, slot.inner, values.intervals
    match kind := spec.kind:
        case "count":
            return count_events(intervals, values.signs)
        case "sum":
            return values.sums.sum()
        case "mean":
            return values.sums.mean()
        case "variance":
            return values.sums.variance(0 if spec.is_population else 1)
        case "stddev":
            return values.sums.stddev(0 if spec.is_population else 1)
        case "min" | "max":
            return picks.min_or_max(kind, intervals, values.column)
        case "first" | "last" if spec.is_distinct:
            values = values.in_order()
            return ranking.distinct_ends(
                kind, spec.k or 1, values.intervals, values.column, values.entities
            )
        case "first" | "last":
            return values.ends(kind, spec.k, spec.position)
        case "top_k":
            return picks.top_k_values(spec.k or 1, intervals, values.column)
        case "distinct":
            return distinct.distinct(intervals, values.column, values.entities)
        case "approx_distinct":
            return distinct.approx_distinct(intervals, values.column, values.entities)
        case "histogram":
            return groups.histogram(intervals, values.column, values.entities)
        case "mode":
            return ranking.mode(intervals, values.column, values.entities)
        case "approx_quantiles":
            return ranking.approx_quantiles(
                spec.quantiles, intervals, values.column, values.entities
            )
        case "median" | "quantile":
            assert isinstance(algebra, Quantile)
            if not algebra.is_exact and is_rounding_coarse(intervals, values.column):
                values.report_coarse_quantile(slot.name)
            return ranking.quantile(algebra, intervals, values.column, values.entities)
        case "decayed_mean" | "decayed_sum":
            assert isinstance(algebra, Decayed)
            query_times = values.query_times if queries is None else values.query_times[queries]
            return decay.decayed(
                algebra, intervals, values.column, values.entities, values.times, query_times
            )
        case _:
            assert isinstance(algebra, Moments), kind
            return moments.moments(algebra, intervals, values.column)
