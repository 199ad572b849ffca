"""Flattens tree ensembles into the arrays that TreesRuntime reads."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
import numpy.typing as npt
from safetensors.numpy import save

from tondo.features.values.distinct import sorted_distinct
from tondo.training.package.arrays import Bools, Floats32, Ints
from tondo.training.package.runtimes.trees import (
    CATEGORY_TABLE_PREFIX,
    THRESHOLDS,
    TRANSFORMS,
    rank_keys,
)
from tondo.training.package.structure.forest import LEAF


@dataclass(frozen=True, slots=True, eq=False)
class Forest:
    """A tree ensemble as arrays with one entry per node.

    A row goes left if its ``column`` value is less than ``split``, or is missing and
    ``missing_left`` is true. For categorical splits, ``choices`` says whether each code goes right;
    its last entry is for missing values. A leaf has a ``score``, and both of its children are LEAF.

    ``roots`` are sorted by output, with the same number of trees per output. ``base`` holds each
    output's intercept, and ``transform`` is a name in TRANSFORMS. ``split`` is float64 if the
    inputs are.
    """

    left: Ints
    right: Ints
    column: Ints
    split: Floats32
    missing_left: Bools
    score: Floats32
    roots: Ints
    base: Floats32
    transform: str
    choices: Mapping[int, Bools] = field(default_factory=dict)


def serialize_forest(forest: Forest, column_count: int) -> bytes:
    """Serializes a forest with ``column_count`` inputs as ``trees.safetensors``.

    The parity check must compare its scores with the library's own before it is used.
    """
    forest, thresholds = _with_ranks(forest) if forest.split.itemsize == 8 else (forest, {})
    levels = _nodes_by_depth(forest)
    order = np.concatenate(levels)
    transform = TRANSFORMS.index(forest.transform)
    header = [len(forest.roots), len(levels) - 1, transform, len(forest.base)]
    category_tables, virtual_columns = _build_category_tables(forest, column_count)
    arrays = _build_node_arrays(forest, order, column_count, virtual_columns)
    return save({**arrays, **category_tables, **thresholds, "about": np.array(header, np.int32)})


def _with_ranks(forest: Forest) -> tuple[Forest, dict[str, npt.NDArray[Any]]]:
    """Replaces float64 splits with their ranks, and returns the array that RankedTrees needs."""
    is_numeric = forest.left != LEAF
    is_numeric[[*forest.choices]] = False
    keys = rank_keys(forest.column, forest.split)
    sorted_keys = sorted_distinct(keys[is_numeric])
    ranks = np.searchsorted(sorted_keys, keys, side="right").astype(np.float32)
    return replace(forest, split=ranks), {THRESHOLDS: sorted_keys.view(np.float64)}


def _nodes_by_depth(forest: Forest) -> list[Ints]:
    """Groups all nodes by depth, in breadth-first order with siblings adjacent."""
    levels = [forest.roots]
    while (internal_nodes := levels[-1][forest.left[levels[-1]] != LEAF]).size:
        levels.append(
            np.stack([forest.left[internal_nodes], forest.right[internal_nodes]], axis=1).ravel()
        )
    return levels


def _build_category_tables(
    forest: Forest, column_count: int
) -> tuple[dict[str, npt.NDArray[Any]], dict[int, int]]:
    """Returns lookup tables for categorical splits, and each split's virtual column index.

    A virtual column holds 0 or 1, looked up by the row's category code.
    """
    arrays, indexes = dict[str, npt.NDArray[Any]](), dict[int, int]()
    for column in sorted({int(forest.column[node]) for node in forest.choices}):
        nodes = [node for node in forest.choices if forest.column[node] == column]
        tables = np.stack([forest.choices[node] for node in nodes], axis=1)
        unique_tables, inverse = np.unique(tables, axis=1, return_inverse=True)
        start = 2 * column_count + 1 + sum(array.shape[1] for array in arrays.values())
        indexes |= {node: start + int(k) for node, k in zip(nodes, inverse.ravel(), strict=True)}
        # The safetensors library would write the memory of a transposed array as it is.
        arrays[f"{CATEGORY_TABLE_PREFIX}{column}"] = np.ascontiguousarray(
            unique_tables, dtype=np.uint8
        )
    return arrays, indexes


def _build_node_arrays(
    forest: Forest, order: Ints, column_count: int, virtual_columns: Mapping[int, int]
) -> dict[str, npt.NDArray[Any]]:
    """Builds the TreesRuntime arrays with the nodes in the given order."""
    index = np.empty(len(forest.left), dtype=np.int64)
    index[order] = np.arange(len(order))
    column = forest.column + column_count * forest.missing_left
    split = forest.split.copy()
    if virtual_columns:
        nodes = np.fromiter(virtual_columns, dtype=np.int64)
        column[nodes], split[nodes] = list(virtual_columns.values()), 0.5
    is_leaf = forest.left[order] == LEAF
    # The value at 2 × columns is never at least a split, so a leaf leads to itself.
    return {
        "column": np.where(is_leaf, 2 * column_count, column[order]).astype(np.int32),
        "split": np.where(is_leaf, np.float32(np.inf), split[order]),
        "left": np.where(is_leaf, index[order], index[forest.left[order]]).astype(np.int32),
        "score": np.where(is_leaf, forest.score[order], np.float32(0)),
        "base": forest.base,
    }
