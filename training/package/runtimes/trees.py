"""Evaluates trees stored as flat arrays, using a tenth of the memory of their native library.

Loading requires no parsing. The native extension traverses one tree at a time. The NumPy fallback
traverses all trees together, level by level, so scoring a row takes a few dozen calls regardless of
the number of trees.
"""

from __future__ import annotations

from typing import Any

import numpy as np
import numpy.typing as npt
from safetensors.numpy import load

from tondo.features.compiled import native
from tondo.training.package.arrays import Floats, Floats32, Ints
from tondo.training.package.runtimes.port import Runtime

TRANSFORMS = ("none", "logistic", "softmax", "exp")
"""The transforms from the trees' sum to a score. Files store an index into this tuple."""
CATEGORY_TABLE_PREFIX = "choices_"
"""The name prefix of categorical lookup tables, followed by the column index."""
THRESHOLDS = "thresholds"
"""For float64 inputs, the name of the array with the sorted pairs of a column and a threshold."""
_MAX_FLOAT64 = np.finfo(np.float64).max
_INF, _ONE = np.float32(np.inf), np.float32(1)
_BATCH_SIZE = 1 << 16
"""The maximum trees × rows per batch, so that the data stays in the CPU cache."""


def open_trees(content: bytes) -> Runtime:
    """Loads flattened trees with the native extension, falling back to NumPy."""
    arrays = load(content)
    trees = TreesRuntime(arrays) if native is None else CompiledTrees(arrays)
    return RankedTrees(trees, arrays) if THRESHOLDS in arrays else trees


class RankedTrees(Runtime):
    """Scores float64 inputs exactly, with trees that compare float32 numbers.

    A number is replaced by its rank among all thresholds, which is what those trees split at.
    """

    def __init__(self, trees: Runtime, arrays: dict[str, Any]) -> None:
        self._trees = trees
        self._keys = arrays[THRESHOLDS].view(np.complex128)
        self._categorical = [column for column, _ in _category_tables(arrays)]

    def predict(self, matrix: Floats32) -> Floats:
        keys = rank_keys(np.arange(matrix.shape[1]), np.minimum(matrix, _MAX_FLOAT64))
        ranks = self._keys.searchsorted(keys, side="right").astype(np.float32)
        ranks[np.isnan(matrix)] = np.nan
        if self._categorical:
            ranks[:, self._categorical] = matrix[:, self._categorical]
        return self._trees.predict(ranks)


def rank_keys(columns: Ints, values: npt.NDArray[Any]) -> npt.NDArray[np.complex128]:
    """Returns keys that sort by column and then by value, so one search serves all columns."""
    keys = np.empty(values.shape, np.complex128)
    keys.real, keys.imag = columns, values
    return keys


class CompiledTrees(Runtime):
    """A native implementation of TreesRuntime with identical results."""

    def __init__(self, arrays: dict[str, Any]) -> None:
        tree_count, depth, transform_index, *_ = arrays["about"].tolist()
        self._transform = TRANSFORMS[transform_index]
        self._parts = len(arrays["base"])
        self._trees = native.Trees(
            *(arrays[name] for name in ("column", "left", "split", "score", "base")),
            tree_count,
            depth,
            self._transform == "logistic",
            [(column, *table.shape, table.tobytes()) for column, table in _category_tables(arrays)],
        )

    def predict(self, matrix: Floats32) -> Floats:
        rows, columns = matrix.shape
        scores = np.empty(rows if self._parts == 1 else (rows, self._parts))
        self._trees.predict(np.ascontiguousarray(matrix), columns, scores)
        if self._transform in ("logistic", "none"):
            return scores
        return _apply_transform(scores.astype(np.float32), self._transform).astype(np.float64)


class TreesRuntime(Runtime):
    """A NumPy runtime for flattened trees, stored as arrays with one entry per node.

    Root nodes are stored first. Traversal moves to node ``left`` if the value in ``column`` is less
    than ``split``, and to ``left + 1`` otherwise. A leaf points to itself and stores a ``score``.
    """

    def __init__(self, arrays: dict[str, Any]) -> None:
        # NumPy indexes by int64 and would convert other types on every call.
        self._column = arrays["column"].astype(np.int64)
        self._left = arrays["left"].astype(np.int64)
        self._split, self._score, self._base = arrays["split"], arrays["score"], arrays["base"]
        tree_count, self._depth, transform_index, *output_counts = arrays["about"].tolist()
        self._transform = TRANSFORMS[transform_index]
        self._parts = output_counts[0] if output_counts else 1
        self._roots = np.arange(tree_count)
        self._choices = _category_tables(arrays)

    def predict(self, matrix: Floats32) -> Floats:
        if len(matrix) == 1:
            return self._sum_leaf_scores(expand_inputs(matrix, self._choices)[0], self._roots)[None]
        rows = max(_BATCH_SIZE // len(self._roots), 1)
        batch_scores = [
            self._predict_batch(matrix[start : start + rows])
            for start in range(0, max(len(matrix), 1), rows)
        ]
        return np.concatenate(batch_scores)

    def _predict_batch(self, matrix: Floats32) -> Floats:
        values = expand_inputs(matrix, self._choices)
        rows, width = values.shape
        start = np.broadcast_to(self._roots, (rows, len(self._roots)))
        return self._sum_leaf_scores(
            values.ravel(), start, np.arange(0, rows * width, width)[:, None]
        )

    def _sum_leaf_scores(
        self, values: Floats32, nodes: Ints, row_offsets: Ints | None = None
    ) -> Floats:
        """Traverses the trees from ``nodes`` to the leaves and sums the leaf scores.

        For a batch, ``row_offsets`` contains each row's start offset in ``values``.
        """
        for _ in range(self._depth):
            column = self._column[nodes]
            if row_offsets is not None:
                column += row_offsets
            nodes = self._left[nodes] + (values[column] >= self._split[nodes])
        scores = self._score[nodes].reshape(
            *nodes.shape[:-1], self._parts, nodes.shape[-1] // self._parts
        )
        # The base first, then one tree after the other, as XGBoost does: another order rounds
        # differently.
        scores[..., 0] += self._base
        margins = np.add.accumulate(scores, axis=-1)[..., -1]
        predictions = _apply_transform(
            margins if self._parts > 1 else margins[..., 0], self._transform
        )
        return np.asarray(predictions, dtype=np.float64)


def _category_tables(arrays: dict[str, Any]) -> list[tuple[int, npt.NDArray[np.uint8]]]:
    """Returns each categorical column's index and its lookup table of split directions."""
    names = (name for name in arrays if name.startswith(CATEGORY_TABLE_PREFIX))
    return sorted((int(name.removeprefix(CATEGORY_TABLE_PREFIX)), arrays[name]) for name in names)


def expand_inputs(
    matrix: Floats32, category_tables: list[tuple[int, npt.NDArray[np.uint8]]] | None = None
) -> Floats32:
    """Expands an input matrix into the values that tree nodes compare with their thresholds.

    The result contains two copies of the columns, a -inf column for leaves, and one column per
    categorical split (1 means go right). Missing values are +inf in the first copy and -inf in the
    second, so nodes that send them left read the second copy.
    """
    rows, columns = matrix.shape
    end = 2 * columns + 1
    width = end + sum(table.shape[1] for _, table in category_tables or ())
    values = np.empty((rows, width), dtype=np.float32)
    missing_as_high, missing_as_low = values[:, :columns], values[:, columns : end - 1]
    missing_as_high[:] = missing_as_low[:] = matrix
    is_missing = np.isnan(matrix)
    missing_as_high[is_missing], missing_as_low[is_missing] = _INF, -_INF
    values[:, end - 1] = -_INF
    for column, table in category_tables or ():
        codes = np.where(is_missing[:, column], len(table) - 1, matrix[:, column]).astype(np.int64)
        values[:, end : end + table.shape[1]] = table[codes]
        end += table.shape[1]
    return values


def _apply_transform(margins: Floats32, name: str) -> Floats32:
    if name == "logistic":
        return _logistic(margins)
    if name == "softmax":
        exps = np.exp(margins - margins.max(axis=-1, keepdims=True))
        return np.asarray(exps / exps.sum(axis=-1, keepdims=True), dtype=np.float32)
    return np.exp(margins) if name == "exp" else margins


def _logistic(margins: Floats32) -> Floats32:
    """Computes the sigmoid with the same rounding as ONNX Runtime."""
    probability = _ONE / (_ONE + np.exp((-abs(margins)).astype(np.float64)).astype(np.float32))
    return abs((margins < 0) - probability)
