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

_MIN_DEPTH, _MAX_DEPTH = 10, 16
_STEPS_PER_CHANGE = 8
"""Steps are this much smaller than the usual difference between the label and the input."""
_QUANTILE_SHARE = 0.25
"""These steps follow the training values, so that small series are as exact as large ones."""
_REACH = 2
"""How many times the range of the training values the other steps cover on each side of it."""
_NO_PARENT = 2**31 - 1


@dataclass(frozen=True, slots=True, eq=False)
class Offset:
    """An input, rounded to the nearest of the sorted ``levels``.

    Attributes:
        column: The input's index in the matrix.
        default: The index of the level that stands for a missing value.
        counts: The number of training rows at each level.
    """

    column: int
    levels: Floats32
    default: int
    counts: Floats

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
        # Explanations divide by the number of a node's rows.
        weights = self.counts + 1e-4 / leaves
        rows, sums = (
            np.diff(np.append(0, np.cumsum(each))[[starts, starts + widths]], axis=0)[0]
            for each in (weights, weights * self.levels)
        )
        means = np.where(is_split, sums / rows, self.levels[starts])
        gains = rows[left] * rows[left + 1] / rows * (means[left] - means[left + 1]) ** 2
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
    reach = _REACH * np.ptp(known)
    change = np.std(dataset.train.label[np.isfinite(values)] - known)
    needed = (1 + 2 * _REACH) * np.ptp(known) * _STEPS_PER_CHANGE / (change or 1e-30)
    depth = np.clip(np.ceil(np.log2(1 + needed / (1 - _QUANTILE_SHARE))), _MIN_DEPTH, _MAX_DEPTH)
    count = 1 << int(depth)
    near = np.quantile(known, np.linspace(0, 1, int(count * _QUANTILE_SHARE)), method="nearest")
    far = np.linspace(known.min() - reach, known.max() + reach, count - len(near))
    levels = np.sort(np.concatenate([near, far])).astype(np.float32)
    default = int(np.abs(levels - np.median(known)).argmin())
    counts = np.bincount(_find_steps(levels, values, default), minlength=count)
    return Offset(inputs.index(column), levels, default, counts.astype(np.float64))


def _thresholds(levels: Floats32) -> Floats32:
    # Between neighboring floats, the middle would be rounded down to the lower one.
    middles = (levels[:-1] / 2 + levels[1:] / 2).astype(np.float32)
    return np.where(middles > levels[:-1], middles, levels[1:])


def _find_steps(levels: Floats32, values: Any, default: int) -> Ints:
    """Returns the leaf of each value. Trees compare 32-bit floats, and go left if less."""
    steps = np.searchsorted(_thresholds(levels), values.astype(np.float32), side="right")
    return np.where(np.isnan(values), default, steps)
