"""Checks all sizes and indexes of an XGBoost model.

XGBoost itself does not check them. It loads a model with a cycle, or with a child or column out of
range, and then crashes or hangs when it predicts.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from tondo.features.errors import DamagedData
from tondo.training.package.arrays import Ints
from tondo.training.package.structure.forest import LEAF, check_splits, count_reachable

_BASE_SCORE_PATTERN = re.compile(r"\[?[-+.0-9eE]{1,40}(,[-+.0-9eE]{1,40})*\]?")
_NODE_FIELDS = (
    *("left_children", "right_children", "parents", "split_indices", "split_conditions"),
    *("default_left", "base_weights", "loss_changes", "sum_hessian", "split_type"),
)
_CATEGORY_LIMIT = 1 << 24
"""The category code limit. XGBoost stores codes as float32, which is exact up to here."""
_NO_PARENT = 2**31 - 1
"""The sentinel parent index of a root node."""


def check_booster(model: Mapping[str, Any], column_count: int) -> None:
    """Raises DamagedData unless the model is a valid booster with ``column_count`` inputs."""
    learner = model["learner"]
    output_count = _validate_learner(learner["learner_model_param"], column_count)
    booster = learner["gradient_booster"]
    if booster["name"] == "gblinear":
        _check_equal("weights", len(booster["model"]["weights"]), (column_count + 1) * output_count)
        return
    forest = booster["gbtree"]["model"] if booster["name"] == "dart" else booster["model"]
    for section in booster, forest:  # where the weights are depends on XGBoost's version
        if "weight_drop" in section:
            _check_equal("weight_drop", len(section["weight_drop"]), len(forest["trees"]))
    _check_trees(forest, column_count, output_count)


def _validate_learner(learner: Mapping[str, Any], column_count: int) -> int:
    """Validates the learner parameters and returns the number of scores per row."""
    _check_equal("num_feature", int(learner["num_feature"]), column_count)
    if not _BASE_SCORE_PATTERN.fullmatch(learner["base_score"]):
        raise DamagedData("the model's base_score is not a number")
    output_count = max(int(learner["num_class"]), int(learner.get("num_target", 1)), 1)
    if learner["base_score"].count(",") + 1 not in (1, output_count):
        raise DamagedData(f"the model's base_score does not match its {output_count} outputs")
    return output_count


def _check_trees(model: Mapping[str, Any], column_count: int, output_count: int) -> None:
    trees = model["trees"]
    _check_equal("num_trees", int(model["gbtree_model_param"]["num_trees"]), len(trees))
    _check_equal("tree_info", len(model["tree_info"]), len(trees))
    if output_count > max(len(trees), 1):
        raise DamagedData(
            f"the model has {output_count} scores per row, but only {len(trees)} trees"
        )
    output_indexes = _read_ints(model, "tree_info")
    if output_indexes.size and not 0 <= output_indexes.min() <= output_indexes.max() < output_count:
        raise DamagedData("a tree belongs to a class that does not exist")
    round_offsets = (
        _read_ints(model, "iteration_indptr") if "iteration_indptr" in model else np.zeros(0)
    )
    if round_offsets.size and (
        round_offsets[0] != 0
        or round_offsets[-1] != len(trees)
        or (np.diff(round_offsets) < 0).any()
    ):
        raise DamagedData("the model's boosting rounds do not match its trees")
    if trees:
        _check_nodes(trees, column_count)


def _check_nodes(trees: Sequence[Mapping[str, Any]], column_count: int) -> None:
    for tree in trees:
        _check_sizes(tree, column_count)
    sizes = np.array([len(tree["left_children"]) for tree in trees])
    roots = np.cumsum(sizes) - sizes
    offset = np.repeat(roots, sizes)
    ends = np.repeat(roots + sizes, sizes)
    left, right, parents, column = (
        np.concatenate([_read_ints(tree, name) for tree in trees])
        for name in ("left_children", "right_children", "parents", "split_indices")
    )
    left, right = _global_indexes(left, offset, ends), _global_indexes(right, offset, ends)
    deleted_count = sum(int(tree["tree_param"]["num_deleted"]) for tree in trees)
    _check_equal("num_nodes", count_reachable(left, right, roots) + deleted_count, len(left))
    check_splits(left, column, column_count)
    split_nodes = np.flatnonzero(left != LEAF)
    if (parents[roots] != _NO_PARENT).any() or any(
        (parents[children[split_nodes]] + offset[split_nodes] != split_nodes).any()
        for children in (left, right)
    ):
        raise DamagedData("a tree node has the wrong parent")


def _global_indexes(children: Ints, start: Ints, end: Ints) -> Ints:
    """Converts per-tree child indexes to ensemble-wide node indexes."""
    indexes = np.where(children == LEAF, LEAF, children + start)
    if ((indexes != LEAF) & ((indexes < start) | (indexes >= end))).any():
        raise DamagedData("a tree node has a child that does not exist")
    return indexes


def _check_sizes(tree: Mapping[str, Any], column_count: int) -> None:
    parameters = tree["tree_param"]
    node_count = int(parameters["num_nodes"])
    _check_equal("a tree's num_feature", int(parameters["num_feature"]), column_count)
    if node_count < 1 or int(parameters.get("size_leaf_vector", 1)) > 1:
        raise DamagedData(
            "a tree is empty or has several scores per leaf",
            "If it was fitted with multi_strategy='multi_output_tree', save the estimator with "
            "joblib. Otherwise save it again.",
        )
    for name in _NODE_FIELDS:
        _check_equal(name, len(tree[name]), node_count)
    # There is a list of categories for each categorical split.
    node, start, size = (
        _read_ints(tree, f"categories_{part}") for part in ("nodes", "segments", "sizes")
    )
    categories = _read_ints(tree, "categories")
    if not len(node) == len(start) == len(size):
        raise DamagedData("a tree's category lists differ in length")
    if not np.array_equal(np.flatnonzero(_read_ints(tree, "split_type")), np.sort(node)):
        raise DamagedData("a tree's category lists do not match its nodes")
    if node.size and not (
        start.min() >= 0 <= size.min() and (start + size).max() <= len(categories)
    ):
        raise DamagedData("a category list is truncated")
    if categories.size and not 0 <= categories.min() <= categories.max() < _CATEGORY_LIMIT:
        raise DamagedData("a category code is out of range")


def _read_ints(data: Mapping[str, Any], name: str) -> Ints:
    array = np.asarray(data[name])
    if array.ndim != 1 or (array.size and array.dtype.kind not in "biu"):
        raise DamagedData(f"{name} must contain only integers")
    return array.astype(np.int64)


def _check_equal(name: str, size: int, expected: int) -> None:
    if size != expected:
        raise DamagedData(f"{name} is {size}, not {expected}")
