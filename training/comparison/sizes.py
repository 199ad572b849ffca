"""Summarizes the sizes of changed predictions."""

from __future__ import annotations

import numpy as np

from tondo.training.comparison.changes import RowChanges
from tondo.training.comparison.grid import grid_bins, grid_edges
from tondo.training.comparison.results import ReplaySizes

_EDGES = (0.0, *(float(f"{n}e{power}") for power in range(-9, 13) for n in (1, 3)))
_MAX_BINS = 8
_MEASURES = {
    "classes": "the largest difference in the probability of a class",
    "values": "the largest difference in a target",
    "quantiles": "the largest difference in a quantile",
    "embedding": "the Euclidean distance between the embeddings",
}


class SizeCounter:
    """A histogram of the sizes of changes by direction, with their mean and maximum."""

    def __init__(self) -> None:
        self._counts = np.zeros((len(grid_edges()), 2), np.int64)
        self._sum = self._signed_sum = self._max = 0.0
        self._is_signed = True

    def add(self, changes: RowChanges) -> None:
        """Counts the changed rows that have both predictions."""
        self._is_signed &= changes.after.shape[1] == 1
        rows = np.flatnonzero(changes.size)
        sizes, is_down = changes.size[rows], (changes.after[:, 0] < changes.before[:, 0])[rows]
        cells = grid_bins(sizes) * 2 + is_down
        self._counts += np.bincount(cells, minlength=self._counts.size).reshape(-1, 2)
        self._sum += float(sizes.sum())
        self._signed_sum += float(np.where(is_down, -sizes, sizes).sum())
        self._max = max(self._max, float(sizes.max(initial=0.0)))

    def result(self, kind: str) -> ReplaySizes | None:
        """Returns the summary, or None if no change has a size."""
        up, down = self._counts.sum(axis=0).tolist()
        if not up + down:
            return None
        counts = np.add.reduceat(self._counts, np.searchsorted(grid_edges(), _EDGES))
        used = np.flatnonzero(counts.any(axis=1))
        first = max(used[0], used[-1] - _MAX_BINS + 1)
        counts[first] = counts[: first + 1].sum(axis=0)
        return {
            "measure": _MEASURES.get(kind, "the absolute difference between the predictions"),
            "up": up if self._is_signed else None,
            "down": down if self._is_signed else None,
            "mean_shift": self._signed_sum / (up + down) if self._is_signed else None,
            "mean": self._sum / (up + down),
            "max": self._max,
            "bins": [
                {
                    "low": 0.0 if used[0] < first == index else _EDGES[index],
                    "high": (*_EDGES, None)[index + 1],
                    "rows": int(counts[index].sum()),
                    "down": int(counts[index, 1]) if self._is_signed else 0,
                }
                for index in range(first, used[-1] + 1)
            ],
        }
