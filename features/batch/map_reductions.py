"""Computes reductions such as ``sum(x).by("order").values().mean()`` without building the maps.

The maps would have an entry for each group and query. Instead, each segment of a group is treated
as an event, and aggregated again.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.ranking import Quantile
from tondo.features.algebra.view import id_codes
from tondo.features.batch import covering, picks, ranking
from tondo.features.batch.cells.encoding import prefix_sums
from tondo.features.batch.groups import GroupedEvents, aggregate_segments, expand_segments
from tondo.features.batch.queries import Intervals, Ints, Mask
from tondo.features.batch.segments import split_into_segments
from tondo.features.batch.sums import AggregateResult, SumAggregator, count_events
from tondo.features.definitions.plan import ViewPlan
from tondo.features.language.aggregation_kinds import KINDS
from tondo.features.language.compile_columns import compile_columns
from tondo.features.language.derivation import feature_references
from tondo.features.language.expressions import Call, Col, Expr, Lit, Ref
from tondo.features.language.functions.registry import FUNCTIONS
from tondo.features.language.types import annotate_types, can_fail, infer_dtype
from tondo.features.values.dtypes import SCALAR_TYPES, element_dtype, from_arrow

Reductions = Mapping[str, Call]
"""The reductions of one map, by internal feature name."""


def extract_reductions(plan: ViewPlan) -> tuple[ViewPlan, dict[str, Reductions]]:
    """Replaces the reductions in derived features by references, for maps with no other use.

    Returns the new plan, and the reductions to compute in place of each such map.
    """
    reductions_by_map: dict[str, Reductions] = {}
    for name, spec in plan.aggregations.items():
        if spec.group is None or name in plan.features or spec.includes_request:
            continue
        if spec.kind == "decayed_sum" or element_dtype(plan.dtypes[name]) not in SCALAR_TYPES:
            continue
        calls: dict[str, Call] = {}
        derived = tuple((n, _extract(plan, name, e, calls, is_root=True)) for n, e in plan.derived)
        if calls and not any(name in feature_references(expr) for _, expr in derived):
            dtypes = {n: infer_dtype(call, plan.schema) for n, call in calls.items()}
            plan = replace(plan, derived=derived, dtypes=plan.dtypes | dtypes)
            reductions_by_map[name] = calls
    return plan, reductions_by_map


def _extract(
    plan: ViewPlan, name: str, expr: Expr, calls: dict[str, Call], *, is_root: bool = False
) -> Expr:
    if not isinstance(expr, Call):
        return expr
    # An error in a reference always propagates, unlike one in an unused branch of when().
    if _is_reduction_of(name, expr) and (
        is_root
        or KINDS[plan.aggregations[name].kind].is_count
        or not can_fail(annotate_types(expr, plan.schema))
    ):
        reference = Ref(f"{name}#{expr.op}{len(calls)}")
        calls[reference.name] = expr
        return reference
    return Call(expr.op, tuple(_extract(plan, name, arg, calls) for arg in expr.args), expr.params)


def _is_reduction_of(name: str, call: Call) -> bool:
    if call.op not in FUNCTIONS or not FUNCTIONS[call.op].is_reduction:
        return False
    collection, *others = call.args
    if isinstance(collection, Call) and collection.op == "values":
        collection = collection.args[0]
    is_map = isinstance(collection, Ref) and collection.name == name
    return is_map and all(isinstance(arg, Lit) for arg in others)


def reduce_groups(
    events: GroupedEvents, reductions: Reductions, *, is_count: bool
) -> Iterator[tuple[str, AggregateResult]]:
    """Yields what each reduction would give for the maps of ``aggregate_by_group``."""
    segments = split_into_segments(events.intervals, events.entities, id_codes(events.groups))
    values, errors = aggregate_segments(segments, events.aggregate)
    used = np.flatnonzero(np.asarray(values.is_valid()))
    intervals, values = segments.intervals.chosen(used), picks.values_at(pa.array(used), values)
    is_null = errors if is_count else errors | (covering.count(intervals) == 0)
    for name, call in reductions.items():
        result = _reduce(call, intervals, values, events.entities[segments.examples[used]], errors)
        all_errors = errors if result.errors is None else errors | result.errors
        column = pc.if_else(
            is_null | all_errors, pa.scalar(None, result.values.type), result.values
        )
        yield name, AggregateResult(column, all_errors if all_errors.any() else None)


def _reduce(
    call: Call, intervals: Intervals, values: pa.Array, entities: Ints, errors: Mask
) -> AggregateResult:
    match call.op, call.params:
        case "length", _:
            return count_events(intervals)
        case "sum", _:
            sums = SumAggregator(intervals, values).sum()
            return AggregateResult(sums.values.fill_null(0), sums.errors)
        case "mean", _:
            return SumAggregator(intervals, values).mean()
        case (("min" | "max"), _):
            return picks.min_or_max(call.op, intervals, values)
        case "quantile", (float(share),):
            return ranking.quantile(Quantile(share, is_exact=True), intervals, values, entities)
    return _reduce_lists(call, intervals, values, errors)


def _reduce_lists(
    call: Call, intervals: Intervals, values: pa.Array, errors: Mask
) -> AggregateResult:
    """Applies any other reduction to lists of the values, a batch of queries at a time."""
    expr = Call(call.op, (Col("values"), *call.args[1:]), call.params)
    reduce = compile_columns(expr, {"values": f"list<{from_arrow(values.type)}>"})
    parts, failures = [], np.zeros_like(errors)
    for entries in expand_segments(intervals, errors):
        offsets = pa.array(prefix_sums(entries.sizes), pa.int32())
        lists = pa.ListArray.from_arrays(offsets, values.take(entries.segments()))
        result = reduce({"values": lists}, pa.nulls(len(lists)))
        parts.append(result.values)
        if result.errors is not None:
            failures[entries.queries] = result.errors
    return AggregateResult(pa.concat_arrays(parts), failures)
