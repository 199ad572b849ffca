"""Parses the trees in a LightGBM model file without importing LightGBM."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import numpy as np

from tondo.features.errors import DamagedData
from tondo.training.package.arrays import Bools, Floats, Floats32, Ints
from tondo.training.package.runtimes.flattening import Forest
from tondo.training.package.structure.forest import LEAF, check_splits, count_reachable

TRANSFORM_BY_OBJECTIVE = {
    "binary": "logistic",
    "cross_entropy": "logistic",
    "multiclass": "softmax",
    "multiclassova": "logistic",
    **dict.fromkeys(("poisson", "gamma", "tweedie"), "exp"),
    **dict.fromkeys(
        (
            *("regression", "regression_l1", "huber", "fair", "quantile", "mape"),
            *("lambdarank", "rank_xendcg"),
        ),
        "none",
    ),
}
"""The transform that converts the trees' sum to a score, by objective."""
_CATEGORICAL_FLAG, _DEFAULT_LEFT_FLAG = 1, 2
_ZERO_IS_MISSING, _NAN_IS_MISSING = 1, 2
_ZERO_THRESHOLD = np.float32(1e-35)
"""LightGBM's zero threshold: values up to this magnitude are treated as 0."""
_WORD_BITS = 32
"""The word size of a category bitset."""
Section = dict[str, str]


@dataclass(frozen=True, slots=True, eq=False)
class _Tree:
    """A decision tree stored as arrays, with internal nodes first. Children are node indexes."""

    left: Ints
    right: Ints
    column: Ints
    split: Floats32
    missing_left: Bools
    score: Floats32
    sets: dict[int, Ints]
    """The categories that go left, for each categorical split."""


def parse_forest(
    content: bytes, categories: Sequence[int] | None = None, dtype: str = "float32"
) -> Forest:
    """Parses a model file. ``categories`` holds each column's category count, 0 for numbers.

    ``dtype`` is the type of the inputs. Without ``categories``, only the structure is read. Raises
    DamagedData if the file is corrupt or, with ``categories``, if the scores are not a plain sum of
    trees.
    """
    header, *sections = _parse_sections(content)
    objective, *options = header["objective"].split()
    trees_per_iteration = int(header["num_tree_per_iteration"])
    for_serving = categories is not None
    if for_serving and (objective not in TRANSFORM_BY_OBJECTIVE or "average_output" in header):
        raise DamagedData(f"the scores of {objective} are not a plain sum of trees")
    sigmoid_options = [option for option in options if option.startswith("sigmoid:")]
    if for_serving and sigmoid_options not in ([], ["sigmoid:1"]):
        raise DamagedData("its probabilities have a slope of their own")
    if for_serving and "sqrt" in options:
        raise DamagedData("its scores are the square of the sum of its trees")
    if not sections or trees_per_iteration < 1 or len(sections) % trees_per_iteration:
        raise DamagedData("its rounds do not match its trees")
    trees = [_parse_tree(section, for_serving, dtype) for section in sections]
    sizes = np.array([len(tree.left) for tree in trees])
    starts = np.cumsum(sizes) - sizes
    offset = np.repeat(starts, sizes)
    left, right = (np.concatenate([getattr(t, side) for t in trees]) for side in ("left", "right"))
    return Forest(
        left=np.where(left == LEAF, LEAF, left + offset),
        right=np.where(right == LEAF, LEAF, right + offset),
        column=np.concatenate([tree.column for tree in trees]),
        split=np.concatenate([tree.split for tree in trees]),
        missing_left=np.concatenate([tree.missing_left for tree in trees]),
        score=np.concatenate([tree.score for tree in trees]),
        roots=starts.reshape(-1, trees_per_iteration).T.ravel(),
        base=np.zeros(trees_per_iteration, dtype=np.float32),
        transform=TRANSFORM_BY_OBJECTIVE.get(objective, "none"),
        choices={} if categories is None else _categorical_splits(trees, starts, categories),
    )


def check_lightgbm(content: bytes, columns: int) -> None:
    """Raises DamagedData unless a model consists of valid trees over ``columns`` inputs."""
    forest = parse_forest(content)
    if count_reachable(forest.left, forest.right, forest.roots) != len(forest.left):
        raise DamagedData("its trees have unreachable nodes")
    check_splits(forest.left, forest.column, columns)


def _parse_sections(content: bytes) -> Iterator[Section]:
    """Yields the header and then each tree as a dictionary of fields."""
    text, end, _ = content.decode().partition("\nend of trees")
    if not end:
        raise DamagedData("it is truncated or not a LightGBM model")
    for section in text.split("\nTree="):
        lines = (line.partition("=") for line in section.splitlines())
        yield {name: value for name, _, value in lines}


def _parse_tree(section: Section, for_serving: bool, dtype: str) -> _Tree:
    leaf_count = int(section["num_leaves"])
    if for_serving and int(section.get("is_linear", "0")):
        raise DamagedData("its leaves are linear models")
    scores = _parse_numbers(section, "leaf_value", leaf_count)
    if leaf_count == 1:
        leaf = np.full(1, LEAF)
        zero = np.zeros(1, dtype=np.float32)
        return _Tree(leaf, leaf, np.zeros(1, np.int64), zero.astype(dtype), zero > 0, scores, {})
    internal_count = leaf_count - 1
    left, right, column, decision_type = (
        _parse_numbers(section, name, internal_count).astype(np.int64)
        for name in ("left_child", "right_child", "split_feature", "decision_type")
    )
    threshold = np.array(section["threshold"].split(), dtype=np.float64)
    missing_type = decision_type >> 2
    is_categorical = (decision_type & _CATEGORICAL_FLAG) > 0
    if for_serving and ((missing_type == _ZERO_IS_MISSING) & ~is_categorical).any():
        raise DamagedData("it takes zero for a missing value")
    missing_goes_left = np.where(
        missing_type == _NAN_IS_MISSING, (decision_type & _DEFAULT_LEFT_FLAG) > 0, threshold >= 0
    )
    no_children, zeros = np.full(leaf_count, LEAF), np.zeros(leaf_count, dtype=np.float32)
    return _Tree(
        left=np.append(_child_indexes(left, internal_count), no_children),
        right=np.append(_child_indexes(right, internal_count), no_children),
        column=np.append(column, np.zeros(leaf_count, dtype=np.int64)),
        split=np.append(_to_strict_thresholds(threshold, dtype), zeros),
        missing_left=np.append(missing_goes_left & ~is_categorical, zeros > 0),
        score=np.append(np.zeros(internal_count, dtype=np.float32), scores),
        sets=_parse_category_sets(section, threshold, np.flatnonzero(is_categorical)),
    )


def _parse_numbers(section: Section, name: str, count: int) -> Floats32:
    numbers = np.array(section[name].split(), dtype=np.float64)
    if len(numbers) != count or not np.isfinite(numbers).all():
        raise DamagedData(f"{name} has {len(numbers)} values, not {count}, or not all are finite")
    return numbers if name != "leaf_value" else numbers.astype(np.float32)  # type: ignore[return-value]


def _child_indexes(children: Ints, internal_count: int) -> Ints:
    """Converts LightGBM child references, which are negative for leaves, to node indexes."""
    return np.where(children < 0, internal_count + ~children, children)


def _to_strict_thresholds(threshold: Floats, dtype: str) -> Floats32:
    """Converts ``x <= threshold`` splits to equivalent ``x < split`` values of ``dtype``."""
    with np.errstate(over="ignore"):  # a split of missing values from all others is at 1e300
        split: Floats32 = threshold.astype(dtype)
        is_above = (split > threshold) | (split == -_ZERO_THRESHOLD)
        return np.where(is_above, split, np.nextafter(split, np.float32(np.inf)))


def _parse_category_sets(section: Section, threshold: Floats, nodes: Ints) -> dict[int, Ints]:
    if not nodes.size:
        return {}
    bounds = np.array(section["cat_boundaries"].split(), dtype=np.int64)
    words = np.array(section["cat_threshold"].split(), dtype=np.uint32)
    category_sets = {}
    for node in nodes.tolist():
        index = int(threshold[node])
        if not (0 <= index < len(bounds) - 1 and 0 <= bounds[index] <= bounds[index + 1]):
            raise DamagedData("a split refers to a category set that does not exist")
        bits = words[bounds[index] : bounds[index + 1]]
        category_sets[node] = np.flatnonzero(
            (bits[:, None] >> np.arange(_WORD_BITS, dtype=np.uint32)) & 1
        )
    return category_sets


def _categorical_splits(
    trees: Sequence[_Tree], starts: Ints, sizes: Sequence[int]
) -> dict[int, Bools]:
    """Returns the codes that go right at each categorical split. Missing values go right."""
    masks_by_node = {}
    for tree, start in zip(trees, starts.tolist(), strict=True):
        for node, goes_left in tree.sets.items():
            size = sizes[tree.column[node]]
            if goes_left.max(initial=0) >= size:
                raise DamagedData("it has categories that its columns do not have")
            goes_right = np.ones(size + 1, dtype=np.bool_)
            goes_right[goes_left] = False
            masks_by_node[start + node] = goes_right
    return masks_by_node
