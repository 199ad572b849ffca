"""Checks the arrays of a model's trees: all nodes are reachable, and all paths end in leaves."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
from safetensors import SafetensorError
from safetensors.numpy import load

from tondo.features.errors import DamagedData
from tondo.training.package.arrays import Ints
from tondo.training.package.runtimes.trees import CATEGORY_TABLE_PREFIX, TRANSFORMS
from tondo.training.package.structure.forest import LEAF, check_splits, count_reachable

_NODE_FIELDS = ("column", "left", "split", "score")


def check_trees(path: Path, columns: int) -> None:
    """Raises DamagedData unless the arrays are valid trees over ``columns`` inputs."""
    try:
        arrays = load(path.read_bytes())
    except SafetensorError as error:
        raise DamagedData(f"the file is truncated or not a safetensors file: {error}") from error
    column, left, split, score = (arrays[name] for name in _NODE_FIELDS)
    tree_count, depth, transform, *output_counts = arrays["about"].tolist()
    values = _validate_category_tables(arrays, columns)
    if not 0 <= transform < len(TRANSFORMS) or tree_count % len(arrays["base"]):
        raise DamagedData("the tree header does not match the model's output count")
    if output_counts not in ([], [len(arrays["base"])]):
        raise DamagedData("the tree header does not match the model's output count")
    if any(array.shape != left.shape or array.ndim != 1 for array in (column, split, score)):
        raise DamagedData("the tree node arrays differ in length")
    is_leaf = left == np.arange(len(left))
    left_children = np.where(is_leaf, LEAF, left).astype(np.int64)
    right_children = np.where(is_leaf, LEAF, left_children + 1)
    if not 0 < tree_count <= len(left):
        raise DamagedData("the tree count must be between 1 and the node count")
    if count_reachable(left_children, right_children, np.arange(tree_count)) != len(left):
        raise DamagedData("the model's trees have unreachable nodes")
    if _max_depth(left_children, tree_count) != depth:
        raise DamagedData("the model's trees do not have the declared depth")
    check_splits(left_children, column, values)
    if (column[~is_leaf] == 2 * columns).any():
        raise DamagedData("a tree node splits on the column reserved for leaves")
    if (column[is_leaf] != 2 * columns).any() or (split[is_leaf] != np.inf).any():
        raise DamagedData("a tree leaf has a split")


def _validate_category_tables(arrays: dict[str, npt.NDArray[Any]], columns: int) -> int:
    """Validates the category tables and returns the width of the expanded input matrix."""
    width = 2 * columns + 1
    for name, table in arrays.items():
        if name.startswith(CATEGORY_TABLE_PREFIX):
            if not 0 <= int(name.removeprefix(CATEGORY_TABLE_PREFIX)) < columns or table.ndim != 2:
                raise DamagedData("a category table does not match the model's columns")
            width += table.shape[1]
    return width


def _max_depth(left_children: Ints, tree_count: int) -> int:
    """Returns the maximum tree depth. The trees must be acyclic."""
    level, depth = np.arange(tree_count), 0
    while (split_nodes := level[left_children[level] != LEAF]).size:
        level, depth = (
            np.concatenate([left_children[split_nodes], left_children[split_nodes] + 1]),
            depth + 1,
        )
    return depth
