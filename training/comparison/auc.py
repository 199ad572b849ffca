"""Compares the AUC of two sides in bounded memory.

AUC is not a sum over rows, so scores must be kept. It does not depend on the ratio of positives to
negatives, so each class is sampled separately, and a rare class is kept in full.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np
import numpy.typing as npt

from tondo.training.comparison.intervals import paired_metric, sum_by_group
from tondo.training.comparison.results import ReplayMetric
from tondo.training.package.arrays import Floats, Ints

MAX_ROWS_PER_CLASS = 200_000


class _Reservoir:
    """A uniform sample (Vitter's algorithm R) that does not depend on how rows are batched."""

    def __init__(self, keys: int, capacity: int) -> None:
        self._columns: list[npt.NDArray[Any]] = [
            np.empty(capacity, dtype) for dtype in (np.float64, np.float64, *[np.uint8] * keys)
        ]
        self._capacity, self._random = capacity, np.random.default_rng(0)
        self.total = 0

    def add(self, columns: Sequence[npt.NDArray[Any]], rows: Ints) -> None:
        positions = np.arange(self.total, self.total + len(rows))
        draws = (self._random.random(len(rows)) * (positions + 1)).astype(np.int64)
        slots = np.where(positions < self._capacity, positions, draws)
        kept = np.flatnonzero(slots < self._capacity)
        for sample, values in zip(self._columns, columns, strict=True):
            sample[slots[kept]] = values[rows[kept]]
        self.total += len(rows)

    def columns(self) -> list[npt.NDArray[Any]]:
        return [column[: self.total] for column in self._columns]


class PairedAuc:
    """Collects both sides' scores of positive and negative rows."""

    def __init__(self, keys: int, capacity: int = MAX_ROWS_PER_CLASS) -> None:
        self._capacity = capacity
        self._positives, self._negatives = _Reservoir(keys, capacity), _Reservoir(keys, capacity)

    @property
    def is_sampled(self) -> bool:
        """Whether a class has more rows than are kept."""
        return max(self._positives.total, self._negatives.total) > self._capacity

    def add(self, label: Floats, before: Floats, after: Floats, groups: Sequence[Ints]) -> None:
        """Adds labeled rows, with their jackknife group for each key."""
        self._positives.add((before, after, *groups), np.flatnonzero(label == 1))
        self._negatives.add((before, after, *groups), np.flatnonzero(label != 1))

    def result(self, groupings: list[int]) -> ReplayMetric | None:
        """Returns the comparison, or None unless both classes occur."""
        if not self._positives.total or not self._negatives.total:
            return None
        positives, negatives = self._positives.columns(), self._negatives.columns()
        before, after = (_placements(positives[side], negatives[side]) for side in (0, 1))
        # AUC is the mean placement of either class (DeLong), so to first order, omitting a group
        # shifts it by the sum of the shifts in both means.
        shifts, counts = [], []
        for old, new, groups in zip(before, after, (positives[2:], negatives[2:]), strict=True):
            gains = new - old
            counts.append(sum_by_group(groups, None))
            remaining = np.where(counts[-1] < len(gains), len(gains) - counts[-1], np.nan)
            shifts.append(sum_by_group(groups, gains.mean() - gains) / remaining)
        pairs = zip(np.add(*shifts)[groupings], np.add(*counts)[groupings], strict=True)
        replicates = (values[rows > 0] for values, rows in pairs)
        return paired_metric("auc", float(before[0].mean()), float(after[0].mean()), replicates)


def _placements(positives: Floats, negatives: Floats) -> tuple[Floats, Floats]:
    """Returns for each row the fraction of the other class that it is correctly ordered with."""
    scores, codes = np.unique(np.concatenate([positives, negatives]), return_inverse=True)
    positive_codes, negative_codes = codes[: len(positives)], codes[len(positives) :]

    def fraction_below(class_codes: Ints) -> Floats:
        counts = np.bincount(class_codes, minlength=len(scores))
        return np.asarray((np.cumsum(counts) - counts / 2) / len(class_codes))

    return (
        fraction_below(negative_codes)[positive_codes],
        1 - fraction_below(positive_codes)[negative_codes],
    )
