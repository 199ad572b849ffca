"""Validates trees represented as arrays of left and right child indexes."""

from __future__ import annotations

import numpy as np

from tondo.features.errors import DamagedData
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
    seen = np.zeros(len(left), dtype=bool)
    level = roots
    while level.size:
        if seen[level].any() or len(np.unique(level)) < len(level):
            raise DamagedData("the model's trees have a cycle or share a node")
        seen[level] = True
        inner = level[left[level] != LEAF]
        level = np.concatenate([left[inner], right[inner]])
    return int(seen.sum())


def check_splits(left: Ints, column: Ints, columns: int) -> None:
    """Raises DamagedData if a split's column index is out of range."""
    indexes = column[left != LEAF]
    if indexes.size and not (indexes.min() >= 0 and indexes.max() < columns):
        invalid = int(indexes.max() if indexes.max() >= columns else indexes.min())
        raise DamagedData(f"a tree splits on column {invalid}, but the model has {columns} columns")
