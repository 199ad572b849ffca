"""Two-tower retrieval: identifies the item columns, and ranks items for evaluation."""

from __future__ import annotations

from collections.abc import Sequence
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
from tondo.training.package.plan_pruning import prune_plan
from tondo.training.scoring.scores import item_rank_ranges

_MAX_PAIRS = 3_000_000_000
"""The maximum number of query-item pairs to score. Above it, rows are sampled evenly."""


def retrieval_items(dataset: Dataset) -> pa.Table | None:
    """Returns one row per item, or None unless the dataset is for retrieval.

    Uses each item's last row before the test period, as if all item vectors were written then. New
    items use their first test row.
    """
    if dataset.answer.kind != "retrieval":
        return None
    splits = dataset.splits().values()
    return select_items([split.table for split in splits], [split.label for split in splits])


def select_items(tables: Sequence[pa.Table], labels: Sequence[Floats]) -> pa.Table:
    """Returns the ``retrieval_items``, given each split's rows and labels, the test split last."""
    label = np.concatenate(labels)
    order = np.arange(len(label))
    test_start = len(label) - len(labels[-1])
    order[:test_start] = order[:test_start][::-1]
    _, first_indexes = np.unique(label[order], return_index=True)
    return pa.concat_tables(tables).take(pa.array(order[first_indexes]))


def evaluation_runtime(package: Package, items: pa.Table | None) -> Runtime:
    """Returns the runtime that produces the scores for evaluating a package.

    With ``items``, a row's scores are the best and worst zero-based rank of its item among ties, or
    NaN if it was not sampled.
    """
    runtime: Any = package.shared_runtime()
    return runtime if items is None else ItemRankRuntime(runtime, package.prepare_table(items))


class ItemRankRuntime(Runtime):
    """Scores a row with the rank of its item among ``items``, by a two-tower runtime."""

    def __init__(self, runtime: Any, items: Matrix) -> None:
        self._runtime = runtime
        _, self._items = runtime.vectors(items)

    def predict(self, matrix: Matrix) -> Floats:
        step = 1 + len(matrix) * len(self._items) // _MAX_PAIRS
        scores = np.full((len(matrix), 2), np.nan)
        query, item = self._runtime.vectors(matrix[::step])
        scores[::step] = item_rank_ranges(query, item, self._items)
        return scores


def item_column_indexes(model: CanvasModel, dataset: Dataset) -> tuple[int, ...]:
    """Returns the matrix indexes of the item columns; empty unless it is a two-tower model.

    Raises BadInput if ``items`` contains an unknown name, a tower has no columns, or both towers
    need the same key or request field.
    """
    if model.framework != "torch" or not model.parameters.get("items"):
        return ()
    item_names = {name.replace(":", "__") for name in model.parameters["items"]}
    views = {output.column: output.view for output in dataset.plan.outputs}
    valid_names = {*views.values(), *(column.name for column in dataset.columns)}
    for name in sorted(item_names - valid_names):
        raise BadInput(
            f"{model.family}: {name!r} in the items parameter is neither a view nor a column",
            did_you_mean(name, valid_names, "names"),
        )
    item_columns = [
        column
        for column in dataset.columns
        if column.name in item_names or {views[name] for name in column.expr.names()} <= item_names
    ]
    query_columns = [column for column in dataset.columns if column not in item_columns]
    if not (query_columns and item_columns):
        raise BadInput(
            f"{model.family}: the {'item' if query_columns else 'query'} tower has no columns",
            "List the item's views in items. All other columns belong to the query.",
        )
    plans = prune_plan(dataset.plan, query_columns), prune_plan(dataset.plan, item_columns)
    tower_inputs = [{*plan.key_columns, *plan.request_columns} for plan in plans]
    if shared_inputs := sorted(set.intersection(*tower_inputs)):
        raise BadInput(
            f"{model.family}: the query and item towers must not share inputs, but both use "
            f"{', '.join(shared_inputs)}",
            "List all of the item's views in items, and remove columns that compare both sides.",
        )
    inputs = set(input_names(item_columns))
    return tuple(index for index, name in enumerate(input_names(dataset.columns)) if name in inputs)
