"""Tests whether a column, such as a running sum, changes with the label of its own row."""

from __future__ import annotations

import numpy as np

from tondo.training.drafting.profile.measures import is_numeric
from tondo.training.drafting.screen.giveaway import gives_away, prediction_errors
from tondo.training.drafting.tables import DraftColumn, Floats, Ints

_MIN_ROWS, _MAX_ROWS, _MAX_CLASSES = 100, 5_000, 3


class RunningValues:
    """The labeled rows that are between two others of their entity. Missing labels are NaN."""

    def __init__(self, entities: Ints, times: Floats, labels: Floats) -> None:
        order = np.lexsort((times, entities))
        codes = entities[order]
        inner = 1 + np.flatnonzero((codes[:-2] == codes[2:]) & (codes[2:] >= 0))
        inner = inner[~np.isnan(labels[order[inner], 0])]
        inner = np.random.default_rng(0).permutation(inner)[:_MAX_ROWS]
        self._rows, self._labels = order[inner + np.array([[-1], [0], [1]])], labels[order[inner]]

    def includes_label(self, column: DraftColumn) -> bool:
        """An honest column says as much about the label by its next change as by its last one."""
        changes = np.diff(column.floats[self._rows], axis=0)
        is_set = ~np.isnan(changes).any(axis=0)
        last, following = changes[:, is_set]
        return (is_numeric(column) and len(last) >= _MIN_ROWS) and any(
            gives_away(prediction_errors(last, labels), prediction_errors(following, labels))
            for labels in self._labels[is_set].T[:_MAX_CLASSES]
        )
