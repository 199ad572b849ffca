"""Parses the trees in an XGBoost model without importing XGBoost."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
import numpy.typing as npt
import orjson

from tondo.features.errors import DamagedData
from tondo.training.package.arrays import Bools, Floats32, Ints
from tondo.training.package.runtimes.flattening import Forest
from tondo.training.package.structure.forest import LEAF

OBJECTIVE_TRANSFORMS = {
    "binary:logistic": "logistic",
    "reg:logistic": "logistic",
    "multi:softprob": "softmax",
    "count:poisson": "exp",
    "reg:gamma": "exp",
    "reg:tweedie": "exp",
    **dict.fromkeys(
        (
            *("reg:squarederror", "reg:squaredlogerror", "reg:absoluteerror", "binary:logitraw"),
            *("reg:pseudohubererror", "reg:quantileerror"),
            *("rank:ndcg", "rank:map", "rank:pairwise"),
        ),
        "none",
    ),
}
"""The transform that converts the trees' sum to a score, by objective."""


def parse_forest(model: Mapping[str, Any], category_sizes: Sequence[int]) -> Forest:
    """Converts a validated model to a Forest.

    ``category_sizes`` holds each column's category count, 0 for numbers. Raises DamagedData if the
    model is not a plain tree ensemble.
    """
    learner = model["learner"]
    booster, objective = learner["gradient_booster"], learner["objective"]["name"]
    if booster["name"] != "gbtree" or objective not in OBJECTIVE_TRANSFORMS:
        raise DamagedData(f"{booster['name']} with {objective} is not a plain sum of trees")
    if any(weight != 1 for weight in booster["model"].get("weight_drop", ())):
        raise DamagedData("a model with dropout is not a plain sum of trees")
    trees, transform = booster["model"]["trees"], OBJECTIVE_TRANSFORMS[objective]
    sizes = np.array([len(tree["left_children"]) for tree in trees])
    starts = np.cumsum(sizes) - sizes
    offset = np.repeat(starts, sizes)
    left, right = (_concat_field(trees, f"{side}_children", np.int64) for side in ("left", "right"))
    is_leaf = left == LEAF
    values = _concat_field(trees, "split_conditions", np.float32)
    output_indexes = np.asarray(booster["model"]["tree_info"], dtype=np.int64)
    return Forest(
        left=np.where(is_leaf, LEAF, left + offset),
        right=np.where(is_leaf, LEAF, right + offset),
        column=_concat_field(trees, "split_indices", np.int64),
        split=values,
        missing_left=_concat_field(trees, "default_left", np.bool_),
        score=values,
        roots=starts[np.argsort(output_indexes, kind="stable")],
        base=_compute_intercepts(learner["learner_model_param"], transform),
        transform=transform,
        choices=_categorical_splits(trees, starts, category_sizes),
    )


def _concat_field(trees: Sequence[Mapping[str, Any]], name: str, dtype: type) -> npt.NDArray[Any]:
    return np.concatenate([np.asarray(tree[name], dtype=dtype) for tree in trees])


def _compute_intercepts(parameters: Mapping[str, str], transform: str) -> Floats32:
    """Returns each output's intercept by inverting the transform on XGBoost's base score."""
    score = orjson.loads(parameters["base_score"])
    base_scores = np.asarray(score if isinstance(score, list) else [score], dtype=np.float64)
    output_count = max(int(parameters["num_class"]), int(parameters.get("num_target", 1)), 1)
    if transform == "logistic":
        base_scores = np.log(base_scores / (1 - base_scores))
    elif transform == "exp":
        base_scores = np.log(base_scores)
    return np.broadcast_to(base_scores, output_count).astype(np.float32)


def _categorical_splits(
    trees: Sequence[Mapping[str, Any]], starts: Ints, sizes: Sequence[int]
) -> dict[int, Bools]:
    """Returns a mask of the category codes sent to the right child, per categorical split."""
    masks_by_node = {}
    for tree, start in zip(trees, starts.tolist(), strict=True):
        category_fields = (tree[f"categories_{part}"] for part in ("nodes", "segments", "sizes"))
        for node, offset, count in zip(*(map(int, part) for part in category_fields), strict=True):
            size = sizes[int(tree["split_indices"][node])]
            codes = np.asarray(tree["categories"][offset : offset + count], dtype=np.int64)
            if codes.max(initial=0) >= size:
                raise DamagedData("it has categories that its columns do not have")
            goes_right = np.zeros(size + 1, dtype=np.bool_)
            goes_right[codes] = True
            goes_right[-1] = not tree["default_left"][node]
            masks_by_node[start + node] = goes_right
    return masks_by_node
