"""Evaluates trees stored as flat arrays, using a tenth of the memory of their native library.

Loading requires no parsing.
"""

from __future__ import annotations

from typing import Any

import numpy as np
import numpy.typing as npt
from safetensors.numpy import load

from tondo.training.package.arrays import Floats, Floats32, Ints
from tondo.training.package.kernels import Trees
from tondo.training.package.runtimes.port import Runtime

TRANSFORMS = ("none", "logistic", "softmax", "exp")
"""The transforms from the trees' sum to a score. Files store an index into this tuple."""
CATEGORY_TABLE_PREFIX = "choices_"
"""The name prefix of categorical lookup tables, followed by the column index."""
THRESHOLDS = "thresholds"
"""For float64 inputs, the name of the array with the sorted pairs of a column and a threshold."""
_MAX_FLOAT64 = np.finfo(np.float64).max


def open_trees(content: bytes) -> Runtime:
    """Loads flattened trees."""
    arrays = load(content)
    trees = TreesRuntime(arrays)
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


class TreesRuntime(Runtime):
    """A runtime for flattened trees, stored as arrays with one entry per node.

    Root nodes are stored first. Traversal moves to node ``left`` if the value in ``column`` is less
    than ``split``, and to ``left + 1`` otherwise. A leaf points to itself and stores a ``score``.
    ``Trees`` says which value each ``column`` stands for.
    """

    def __init__(self, arrays: dict[str, Any]) -> None:
        self._transform = TRANSFORMS[arrays["about"][2]]
        self._trees = Trees(arrays, _category_tables(arrays), self._transform == "logistic")
        self._is_final = self._transform in ("logistic", "none")

    def predict(self, matrix: Floats32) -> Floats:
        scores = self._trees.predict(matrix)
        if self._is_final:
            return scores
        margins = scores.astype(np.float32)
        scores32 = np.exp(margins) if self._transform == "exp" else _softmax(margins)
        return scores32.astype(np.float64)


def _category_tables(arrays: dict[str, Any]) -> list[tuple[int, npt.NDArray[np.uint8]]]:
    """Returns each categorical column's index and its lookup table of split directions."""
    names = (name for name in arrays if name.startswith(CATEGORY_TABLE_PREFIX))
    return sorted((int(name.removeprefix(CATEGORY_TABLE_PREFIX)), arrays[name]) for name in names)


def _softmax(margins: Floats32) -> Floats32:
    exps = np.exp(margins - margins.max(axis=-1, keepdims=True))
    return np.asarray(exps / exps.sum(axis=-1, keepdims=True), dtype=np.float32)
