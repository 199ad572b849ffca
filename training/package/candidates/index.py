"""Finds the nearest items that pass a filter."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Sequence
from functools import lru_cache
from typing import Any

import msgpack
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import BadInput
from tondo.features.values.dtypes import to_arrow
from tondo.training.package.arrays import Ints, Matrix
from tondo.training.package.candidates.clusters import ClusterSearch, Subset, build_search
from tondo.training.package.candidates.plan import CandidatePlan
from tondo.training.package.candidates.similarity import best_rows
from tondo.training.package.candidates.vectors import Encoder
from tondo.training.package.columns import compute_column, output_types

MAX_EXACT_ITEMS = 50_000
"""Up to this many items, in all or after the filter, are searched exactly."""
_FILTER_CACHE_BYTES, _MAX_FILTERS, _MAX_CACHED_ARGUMENT_BYTES = 64 << 20, 1_024, 4_096
_FLOAT32 = np.finfo(np.float32)


class ItemIndex:
    """The items of one time, in the order of their keys. Threads may share it.

    ``items`` has their keys, and the features that a filter compares with the request's.
    """

    def __init__(
        self,
        plan: CandidatePlan,
        items: pa.Table,
        vectors: Matrix,
        approximate: ClusterSearch | None = None,
    ) -> None:
        self.items, self.approximate = items.combine_chunks(), approximate
        self.vectors = np.ascontiguousarray(vectors, np.float32)
        self._keys = self.items[plan.item]
        self._numbers = self._keys.to_numpy() if plan.item_dtype == "int" else None
        squares = np.einsum("ij,ij->i", vectors, vectors, dtype=np.float64)
        self._max_norm = float(squares.max(initial=0)) ** 0.5
        has_filter = plan.filter_arguments and len(items)
        self._filter = _compile_filter(plan, self.items, approximate) if has_filter else None

    def search(
        self, vector: Matrix, count: int, arguments: Sequence[Any], exclude: Collection[Any]
    ) -> dict[Any, float]:
        """Returns the similarities of the nearest items by key, best first, and then by key.

        ``arguments`` are the values of the plan's ``filter_arguments``, with times in UTC µs.
        Raises BadInput if the vector's length differs from the items'.
        """
        vector = np.ascontiguousarray(vector, np.float32)
        if not len(self.vectors) or not np.isfinite(vector).all():
            return {}
        if vector.shape != self.vectors.shape[1:]:
            raise BadInput(
                f"the query's embedding has {vector.size} values, but the items' have "
                f"{self.vectors.shape[1]}",
                "Compute both with the same model.",
            )
        depth = count + len(exclude)
        rows = self._preselect(vector, depth, self._filter(arguments) if self._filter else None)
        rows, scores = best_rows(self.vectors, rows, vector, depth)
        nearest = dict(zip(self._take_keys(rows), scores, strict=True))
        for key in exclude:
            nearest.pop(key, None)
        while len(nearest) > count:
            nearest.popitem()
        return nearest

    def _take_keys(self, rows: Ints) -> list[Any]:
        if self._numbers is None:
            return [*self._keys.take(rows).to_pylist()]
        return [*self._numbers[rows].tolist()]  # Arrow takes much longer

    def _preselect(self, vector: Matrix, count: int, rows: Ints | Subset | None) -> Ints:
        """Narrows the rows (None for all) to those that may be among the nearest."""
        norm = math.hypot(*vector.tolist())
        if self.approximate and norm and not isinstance(rows, np.ndarray):
            shortlist = self.approximate.shortlist(vector, count, rows)
            if len(shortlist) >= count:
                return shortlist
        if isinstance(rows, Subset):
            rows = np.flatnonzero(np.unpackbits(rows.bits, bitorder="little"))
        total, max_score = len(self.vectors if rows is None else rows), norm * self._max_norm
        if total <= count or not 0 < max_score < float(_FLOAT32.max) / 2:
            best = np.arange(total if max_score else min(total, count))
        else:
            vectors = self.vectors if rows is None else self.vectors.take(rows, 0)
            scores = np.einsum("ij,j->i", vectors, vector)  # BLAS would start threads
            # Rounding cannot move two float32 sums further apart than this.
            margin = 2 * (len(vector) + 2) * (_FLOAT32.eps * max_score + _FLOAT32.tiny)
            best = np.flatnonzero(scores >= np.partition(scores, -count)[-count] - margin)
        return best if rows is None else rows[best]


def build_index(plan: CandidatePlan, rows: pa.Table, encoder: Encoder) -> ItemIndex:
    """Builds the index from each item's features of ``index_plan``.

    Raises BadInput if there are too many items for an exact search, and FAISS is missing.
    """
    assert plan.nearest is not None
    is_indexed = compute_column(plan.index_condition, output_types(plan.plan), rows)
    rows = rows.filter(is_indexed).sort_by(plan.item)
    vectors = encoder.encode_table(rows) if len(rows) else np.empty((0, 1), np.float32)
    has_vector = np.isfinite(vectors).all(1)
    items, vectors = rows.select([plan.item, *plan.filter_columns]), vectors[has_vector]
    is_large = len(vectors) > MAX_EXACT_ITEMS
    approximate = build_search(vectors, plan.nearest.count) if is_large else None
    return ItemIndex(plan, items.filter(has_vector), vectors, approximate)


def _compile_filter(
    plan: CandidatePlan, items: pa.Table, approximate: ClusterSearch | None
) -> Callable[[Sequence[Any]], Ints | Subset]:
    """Returns a function from the filter's arguments to the rows that pass, with a cache."""
    types = output_types(plan.plan)
    examples, groups = _group_equal_rows(items, plan.filter_columns)

    def evaluate(arguments: bytes) -> Ints | Subset:
        assert plan.where is not None
        rows, values = examples, msgpack.unpackb(arguments, strict_map_key=False)
        for name, value in zip(plan.filter_arguments, values, strict=True):
            scalar = pa.scalar(value, to_arrow(types[name]))
            rows = rows.append_column(name, pa.repeat(scalar, len(rows)))
        mask = np.asarray(compute_column(plan.where, types, rows).fill_null(False))
        mask = mask if groups is None else mask.take(groups)
        if approximate and np.count_nonzero(mask) > MAX_EXACT_ITEMS:
            return approximate.subset(mask)
        return np.flatnonzero(mask)

    entry_bytes = max(8 * MAX_EXACT_ITEMS, len(items) // 7) if approximate else 8 * len(items)
    cached = lru_cache(min(_MAX_FILTERS, _FILTER_CACHE_BYTES // entry_bytes))(evaluate)

    def allowed_rows(arguments: Sequence[Any]) -> Ints | Subset:
        key = msgpack.packb(arguments, default=dict)  # lists and maps are not hashable
        return cached(key) if len(key) <= _MAX_CACHED_ARGUMENT_BYTES else evaluate(key)

    return allowed_rows


def _group_equal_rows(items: pa.Table, names: Sequence[str]) -> tuple[pa.Table, Ints | None]:
    """Returns a row for each combination of values and each item's number of it, if they repeat."""
    groups, count = np.zeros(len(items), np.int64), 1
    for name in names:
        if pa.types.is_nested(items[name].type):
            return items, None
        values = items[name].chunk(0).dictionary_encode(null_encoding="encode")
        pairs = pc.dictionary_encode(groups * len(items) + np.asarray(values.indices))
        groups, count = np.asarray(pairs.indices, np.int64), len(pairs.dictionary)
    if count * 4 > len(items):
        return items, None
    rows = np.empty(count, np.int64)
    rows[groups] = np.arange(len(items))
    return items.take(rows), groups
