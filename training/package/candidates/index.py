"""Finds the nearest items that pass a filter."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any

import numpy as np
import pyarrow as pa

from tondo.features.values.dtypes import to_arrow
from tondo.training.package.arrays import Ints, Matrix
from tondo.training.package.candidates.plan import CandidatePlan
from tondo.training.package.candidates.vectors import Encoder
from tondo.training.package.columns import compute_column, output_types


class ItemIndex:
    """The items of one time, in the order of their keys.

    ``items`` has their keys, and the features that a filter compares with the request's.
    """

    def __init__(self, plan: CandidatePlan, items: pa.Table, vectors: Matrix) -> None:
        self._plan, self.items, self.vectors = plan, items, vectors

    def search(
        self, vector: Matrix, count: int, arguments: Sequence[Any], exclude: Collection[Any]
    ) -> dict[Any, float]:
        """Returns the similarities of the nearest items by key, best first, and then by key.

        ``arguments`` are the values of the plan's ``filter_arguments``, with times in UTC µs.
        """
        if not len(self.vectors) or not np.isfinite(vector).all():
            return {}
        rows = self._allowed_rows(arguments)
        scores = (self.vectors[rows] * vector.astype(np.float64)).sum(1).astype(np.float32)
        order = np.argsort(-scores, kind="stable")[: count + len(exclude)]
        keys = self.items[self._plan.item].take(rows[order]).to_pylist()
        pairs = zip(keys, scores[order].tolist(), strict=True)
        return dict([pair for pair in pairs if pair[0] not in exclude][:count])

    def _allowed_rows(self, arguments: Sequence[Any]) -> Ints:
        plan, rows, types = self._plan, self.items, output_types(self._plan.plan)
        if plan.where is None or not arguments:
            return np.arange(len(rows))
        for name, value in zip(plan.filter_arguments, arguments, strict=True):
            scalar = pa.scalar(value, to_arrow(types[name]))
            rows = rows.append_column(name, pa.repeat(scalar, len(rows)))
        return np.flatnonzero(compute_column(plan.where, types, rows).fill_null(False))


def build_index(plan: CandidatePlan, rows: pa.Table, encoder: Encoder) -> ItemIndex:
    """Builds the index from each item's features of ``index_plan``."""
    condition = plan.exists if plan.filter_arguments else plan.condition
    rows = rows.filter(compute_column(condition, output_types(plan.plan), rows)).sort_by(plan.item)
    vectors = encoder.encode_table(rows)
    has_vector = np.isfinite(vectors).all(1)
    names = plan.where.names() if plan.where is not None and plan.filter_arguments else ()
    items = rows.select([plan.item, *(n for n in names if n not in plan.filter_arguments)])
    return ItemIndex(plan, items.filter(has_vector), vectors[has_vector])
