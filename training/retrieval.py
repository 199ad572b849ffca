"""Two towers and retrieval: which columns describe items, and at what places models find them."""

from __future__ import annotations

from typing import Any

import numpy as np
import pyarrow as pa

from tondo.features.errors import BadInput
from tondo.features.values.naming import did_you_mean
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import Dataset
from tondo.training.package import Package, Runtime
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.columns import input_names
from tondo.training.package.towers import plan_of
from tondo.training.scores import places

_MOST_PAIRS = 3_000_000_000
"""Rows are measured at equal distances if all of them would need more pairs; that takes seconds."""


def items_of(dataset: Dataset) -> pa.Table | None:
    """One row of each item, or None for other answers than retrieval.

    It is the last row before the test, as if the vectors of all items were written then; for new
    items it is the first one in the test.
    """
    if dataset.answer.kind != "retrieval":
        return None
    parts = dataset.splits().values()
    label = np.concatenate([part.label for part in parts])
    order = np.arange(len(label))
    before = len(label) - len(dataset.test.label)
    order[:before] = order[:before][::-1]
    _, first = np.unique(label[order], return_index=True)
    return pa.concat_tables([part.table for part in parts]).take(pa.array(order[first]))


def judged(package: Package, items: pa.Table | None) -> Runtime:
    """What gives the scores that the metrics of a package are about.

    With ``items``, a score is the place of the row's item among them, from 0, or NaN if it was not
    measured.
    """
    runtime: Any = package.shared_runtime()
    return runtime if items is None else _Places(runtime, package.prepare_table(items))


class _Places(Runtime):
    def __init__(self, runtime: Any, items: Matrix) -> None:
        self._runtime = runtime
        _, self._items = runtime.vectors(items)

    def predict(self, matrix: Matrix) -> Floats:
        step = 1 + len(matrix) * len(self._items) // _MOST_PAIRS
        scores = np.full(len(matrix), np.nan)
        query, item = self._runtime.vectors(matrix[::step])
        scores[::step] = places(query, item, self._items)
        return scores


def item_places(model: CanvasModel, dataset: Dataset) -> tuple[int, ...]:
    """The places of the item's columns in the matrix; none if the model has no towers.

    Raises BadInput if a name among its ``items`` is unknown, a side has no columns, or both sides
    need the same key or request field.
    """
    if model.framework != "torch" or not model.parameters.get("items"):
        return ()
    named = {name.replace(":", "__") for name in model.parameters["items"]}
    views = {output.column: output.view for output in dataset.plan.outputs}
    known = {*views.values(), *(column.name for column in dataset.columns)}
    for name in sorted(named - known):
        raise BadInput(
            f"{model.family}: items has {name!r}, which is neither a view nor a column",
            did_you_mean(name, known, "names"),
        )
    items = [
        column
        for column in dataset.columns
        if column.name in named or {views[name] for name in column.expr.names()} <= named
    ]
    others = [column for column in dataset.columns if column not in items]
    if not (others and items):
        raise BadInput(
            f"{model.family}: no column is left for the {'item' if others else 'query'}",
            "Name the views of the item in items. All other columns are the query's.",
        )
    plans = plan_of(dataset.plan, others), plan_of(dataset.plan, items)
    needed = [{*side.key_columns, *side.request_columns} for side in plans]
    if shared := sorted(set.intersection(*needed)):
        raise BadInput(
            f"{model.family}: the columns of the query and those of the item need the same "
            f"{', '.join(shared)}",
            "Name every view of the item in items, and leave out columns that compare both sides.",
        )
    inputs = set(input_names(items))
    return tuple(place for place, name in enumerate(input_names(dataset.columns)) if name in inputs)
