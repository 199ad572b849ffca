"""Computes only one entry per row for a map that is used only as ``map.get(key)``.

The join passes each row's key to the kernel in a hidden column. The kernel returns maps with at
most that entry, and the errors of the whole maps, so later steps need no special case.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.view import id_codes
from tondo.features.batch import covering
from tondo.features.batch.cells.encoding import prefix_sums
from tondo.features.batch.distinct import encode_as_strings
from tondo.features.batch.groups import GroupedEvents, aggregate_segments
from tondo.features.batch.order import argsort_by_code_and_time, argsort_by_pair, run_starts
from tondo.features.batch.queries import (
    Intervals,
    Ints,
    SpineQueries,
    cumulative_counts,
    to_contiguous,
)
from tondo.features.batch.segments import split_into_segments
from tondo.features.batch.sums import AggregateResult
from tondo.features.definitions.plan import ServicePlan, ViewPlan
from tondo.features.language.aggregations import MAX_GROUPS
from tondo.features.language.derivation import feature_references
from tondo.features.language.expressions import Call, Col, Expr, Ref, walk
from tondo.features.language.types import infer_dtype
from tondo.features.values.dtypes import DType
from tondo.features.values.frozen import structural_key

_KEY_PREFIX = "__map_key__"
_MAX_TABLE_FACTOR = 4
"""A table is faster than binary search if it has at most this many entries per lookup."""


class Lookup(NamedTuple):
    """The expression for a map's key, and the types of the spine columns that it reads."""

    key: Expr
    fields: dict[str, DType]


def find_lookups(plan: ServicePlan, view: ViewPlan) -> dict[str, Lookup]:
    """Returns the maps of which a service reads a single entry, by hidden column name."""
    lookups = {}
    for name, spec in view.aggregations.items():
        ref = f"{view.role}:{name}"
        if spec.group is None or spec.includes_request or any(o.ref == ref for o in plan.outputs):
            continue
        uses = [use for _, expr in view.derived for use in _uses(name, expr, {})]
        for request in plan.requests:
            uses += [use for _, expr in request.derived for use in _uses(ref, expr, request.schema)]
        uses += [use for key in plan.computed_keys for use in _uses(ref, key.expr, key.schema)]
        if len({*map(structural_key, uses)}) == 1 and uses[0] is not None:
            lookups[_KEY_PREFIX + name] = uses[0]
    return lookups


def _uses(name: str, expr: Expr, schema: Mapping[str, DType]) -> Iterator[Lookup | None]:
    """Yields a lookup for each use of a map, or None for a use that needs the whole map."""
    match expr:
        case Ref() if expr.name == name:
            yield None
        case Call(op="get", args=(Ref() as ref, key)) if ref.name == name:
            if feature_references(key) or infer_dtype(key, schema) == "float":
                yield None
            else:
                yield Lookup(key, {n.name: schema[n.name] for n in walk(key) if isinstance(n, Col)})
        case Call():
            for arg in expr.args:
                yield from _uses(name, arg, schema)


def requested_keys(spine: pa.Table, queries: SpineQueries) -> dict[str, pa.Array]:
    """Returns each query's key as a string, for the maps that have a hidden column."""
    keys = {}
    for name in spine.column_names:
        if name.startswith(_KEY_PREFIX):
            column = to_contiguous(spine.column(name)).take(queries.rows)
            if pa.types.is_timestamp(column.type):
                column = column.cast(pa.int64())
            keys[name.removeprefix(_KEY_PREFIX)] = column.cast(pa.string())
    return keys


def look_up_groups(
    events: GroupedEvents, queries: SpineQueries, keys: pa.Array, *, can_fail: bool
) -> AggregateResult:
    """Returns maps with at most the entry for each query's key.

    If a group's aggregation ``can_fail``, all groups are computed to find the errors.
    """
    rows = np.flatnonzero(events.intervals.first < events.intervals.end)
    (groups, labels), entities = encode_as_strings(events.groups.take(rows)), events.entities[rows]
    errors = np.zeros(queries.size, dtype=bool)
    if can_fail or (len(labels) > MAX_GROUPS and _has_many_groups(entities, groups)):
        segments = split_into_segments(events.intervals, events.entities, id_codes(events.groups))
        _, errors = aggregate_segments(segments, events.aggregate)
    # Sorted by entity, group and time, the queries that ask for an event's group are adjacent.
    query_groups = np.asarray(pc.index_in(keys, labels).fill_null(len(labels)), dtype=np.int64)
    starts: Ints = queries.bounds * len(labels)
    sizes: Ints = np.diff(queries.bounds)
    positions = starts[queries.codes] + sizes[queries.codes] * query_groups
    positions += np.arange(queries.size)
    order = np.argsort(positions)
    shifts = starts[entities] + sizes[entities] * groups
    count_below = _rank_function(positions[order], queries.size * (len(labels) + 1), len(rows))
    first = count_below(events.intervals.first[rows] + shifts)
    end = count_below(events.intervals.end[rows] + shifts)
    used = np.flatnonzero(first < end)
    used = used[argsort_by_code_and_time(entities[used], groups[used])]
    intervals = Intervals(first[used], end[used], queries.size)
    values = events.aggregate(intervals, rows[used], order).values
    ranks = np.empty_like(order)
    ranks[order] = np.arange(queries.size)
    has_entry = ((covering.count(intervals) > 0) & np.asarray(values.is_valid()))[ranks] & ~errors
    offsets = pa.array(prefix_sums(has_entry), pa.int32())
    maps = pa.MapArray.from_arrays(offsets, keys.filter(has_entry), values.take(ranks[has_entry]))
    return AggregateResult(maps, errors if errors.any() else None)


def _rank_function(positions: Ints, limit: int, lookup_count: int) -> Callable[[Ints], Ints]:
    """Returns a function that counts the sorted ``positions`` below numbers of up to ``limit``."""
    if limit > _MAX_TABLE_FACTOR * lookup_count:
        return lambda numbers: np.searchsorted(positions, numbers)
    table = cumulative_counts(positions + 1, limit + 1)
    return lambda numbers: table[numbers]


def _has_many_groups(entities: Ints, groups: Ints) -> bool:
    """Whether an entity has more groups than a map can have."""
    order, pairs = argsort_by_pair(entities, groups)
    return bool((np.bincount(entities[order[run_starts(pairs)]]) > MAX_GROUPS).any())
