"""Validates trees represented as arrays of left and right child indexes."""

from __future__ import annotations

import numpy as np

from tondo.features.errors import DamagedData
from tondo.features.values.distinct import sorted_distinct
from tondo.training.package.arrays import Ints

LEAF = -1
"""The sentinel child index that marks a leaf."""


def count_reachable(left: Ints, right: Ints, roots: Ints) -> int:
    """Counts the nodes that can be reached from the roots.

    Raises DamagedData if a child does not exist, or if the trees have a cycle or share a node.
    """
    for children in (left, right):
        if children.size and not (children.min() >= LEAF and children.max() < len(children)):
            raise DamagedData("a tree node has a child that does not exist")
    if ((left == LEAF) != (right == LEAF)).any():
        raise DamagedData("a tree node has only one child")
    is_visited = np.zeros(len(left), dtype=bool)
    level = roots
    while level.size:
        if is_visited[level].any() or len(sorted_distinct(level)) < len(level):
            raise DamagedData("the model's trees have a cycle or share a node")
        is_visited[level] = True
        split_nodes = level[left[level] != LEAF]
        level = np.concatenate([left[split_nodes], right[split_nodes]])
    return int(is_visited.sum())


def check_splits(left: Ints, split_columns: Ints, column_count: int) -> None:
    """Raises DamagedData if a split's column index is out of range."""
    indexes = split_columns[left != LEAF]
    if indexes.size and not (indexes.min() >= 0 and indexes.max() < column_count):
        invalid_index = int(indexes.max() if indexes.max() >= column_count else indexes.min())
        raise DamagedData(
            f"a tree splits on column {invalid_index}, but the model has {column_count} columns"
        )
