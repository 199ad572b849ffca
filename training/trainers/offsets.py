"""Lets boosted trees learn the difference between the label and one input, such as the last value.

Trees predict only levels that they have seen, so they cannot follow a trend. The input is added
back by one more tree with thousands of steps. The result is a plain XGBoost model, which every
runtime, export and explanation reads as it is.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from tondo.features.errors import BadInput
from tondo.features.values.naming import did_you_mean
from tondo.training.dataset import Dataset, Split
from tondo.training.package.arrays import Floats, Floats32, Ints, Matrix
from tondo.training.package.columns import input_names

_MIN_DEPTH, _MAX_DEPTH = 12, 16
_STEPS_PER_CHANGE = 8
"""Steps are this much smaller than the usual difference between the label and the input."""
_QUANTILE_SHARE = 0.25
"""These steps follow the training values, so that small series are as exact as large ones."""
_REACH = 2
"""How many times the range of the training values the other steps cover on each side of it."""
_OUTER_STEPS, _OUTER_REACH = 1_536, 1e12
"""Beyond those, this many steps on each side widen until the distance has grown by this factor."""
_MAX_LEVEL = 1e37
_NO_PARENT = 2**31 - 1


@dataclass(frozen=True, slots=True, eq=False)
class Offset:
    """An input, rounded to the nearest of the sorted ``levels``.

    Attributes:
        column: The input's index in the matrix.
        default: The index of the level that stands for a missing value.
        counts: The number of training rows at each level.
        weights: The same, but never zero, because explanations divide by a node's rows.
    """

    column: int
    levels: Floats32
    default: int
    counts: Floats
    weights: Floats

    def subtract(self, split: Split) -> Split:
        """Returns the rows with their label's difference from the input as the label."""
        return replace(split, label=split.label - self.values(split.matrix))

    def values(self, matrix: Matrix) -> Floats32:
        """Returns the rounded input of each row."""
        return self.levels[_find_steps(self.levels, matrix[:, self.column], self.default)]

    def add_to(self, model: bytes) -> bytes:
        """Returns an XGBoost model whose predictions are higher by the input."""
        from tondo.training.package.runtimes.xgboost import append_tree

        return append_tree(model, self._nodes())

    def _nodes(self) -> dict[str, Any]:
        """Returns a full binary tree in breadth-first order, in XGBoost's format."""
        leaves = len(self.levels)
        depths = np.arange(leaves.bit_length())
        widths = leaves >> np.repeat(depths, 1 << depths)
        nodes = np.arange(len(widths))
        starts = (nodes + 1) * widths - leaves
        is_split, middles = widths > 1, starts + widths // 2
        left = np.where(is_split, 2 * nodes + 1, -1)
        counts, rows, sums = (
            np.concatenate([each.reshape(1 << depth, -1).sum(axis=1) for depth in depths])
            for each in (self.counts, self.weights, self.weights * self.levels)
        )
        means = np.where(is_split, sums / rows, self.levels[starts])
        gains = counts[left] * counts[left + 1] / rows * (means[left] - means[left + 1]) ** 2
        arrays = {
            "left_children": left,
            "right_children": np.where(is_split, left + 1, -1),
            "parents": np.where(nodes, (nodes - 1) // 2, _NO_PARENT),
            "split_indices": is_split * self.column,
            "split_conditions": np.where(is_split, _thresholds(self.levels)[middles - 1], means),
            "split_type": np.zeros_like(nodes),
            "default_left": (is_split & (self.default < middles)).astype(int),
            "base_weights": means,
            "loss_changes": np.where(is_split, gains, 0.0),
            "sum_hessian": rows,
        }
        categories = ("categories", "categories_nodes", "categories_segments", "categories_sizes")
        return {n: each.tolist() for n, each in arrays.items()} | {n: [] for n in categories}


def without_offset(model: bytes) -> bytes:
    """Reverses ``Offset.add_to``."""
    from tondo.training.package.runtimes.xgboost import remove_last_tree

    return remove_last_tree(model)


def fit_offset(name: str, dataset: Dataset) -> Offset:
    """Chooses the levels of an input. Raises BadInput unless it is a number with values."""
    inputs, column = input_names(dataset.columns), name.replace(":", "__")
    numbers = [c.name for c in dataset.columns if c.length is None and c.categories is None]
    if column not in numbers:
        raise BadInput(
            f"the offset {name} is not a numeric input of the model",
            f"{did_you_mean(column, numbers, 'inputs')} To use none, add --set offset=none.",
        )
    values = dataset.train.matrix[:, inputs.index(column)]
    if not len(known := values[np.isfinite(values)].astype(np.float64)):
        raise BadInput(
            f"the offset {name} is null in all training rows",
            "Choose another input, or add --set offset=none.",
        )
    change = np.std(dataset.train.label[np.isfinite(values)] - known)
    needed = (1 + 2 * _REACH) * np.ptp(known) * _STEPS_PER_CHANGE / (change or 1e-30)
    depth = np.ceil(np.log2(2 * _OUTER_STEPS + needed / (1 - _QUANTILE_SHARE)))
    count = 1 << int(np.clip(depth, _MIN_DEPTH, _MAX_DEPTH))
    inner_count = count - 2 * _OUTER_STEPS
    shares = np.linspace(0, 1, int(inner_count * _QUANTILE_SHARE))
    near = np.quantile(known, shares, method="nearest")
    middle = known.min() + np.ptp(known) / 2
    radius = (_REACH + 0.5) * (np.ptp(known) or change or abs(middle) or 1)
    # The logarithms are spaced geometrically too, so that the likelier distances get finer steps.
    factors = np.exp(np.geomspace(1, 1 + np.log(_OUTER_REACH), _OUTER_STEPS + 1)[1:] - 1)
    distances = np.concatenate([-factors, np.linspace(-1, 1, inner_count - len(near)), factors])
    far = np.clip(middle + radius * distances, -_MAX_LEVEL, _MAX_LEVEL)
    levels = np.sort(np.concatenate([near, far])).astype(np.float32)
    default = int(np.abs(levels - np.median(known)).argmin())
    counts = np.bincount(_find_steps(levels, values, default), minlength=count)
    # Distant levels weigh less, or they would move the mean from which explanations start.
    weights = counts + 1e-4 / count / np.maximum(1, np.abs(levels - middle) / radius)
    return Offset(inputs.index(column), levels, default, counts.astype(np.float64), weights)


def _thresholds(levels: Floats32) -> Floats32:
    # Between neighboring floats, the middle would be rounded down to the lower one.
    middles = (levels[:-1] / 2 + levels[1:] / 2).astype(np.float32)
    return np.where(middles > levels[:-1], middles, levels[1:])


def _find_steps(levels: Floats32, values: Any, default: int) -> Ints:
    """Returns the leaf of each value. Trees compare 32-bit floats, and go left if less."""
    steps = np.searchsorted(_thresholds(levels), values.astype(np.float32), side="right")
    return np.asarray(np.where(np.isnan(values), default, steps))
