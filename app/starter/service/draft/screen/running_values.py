"""Detects running totals and means of the label that already include the row's own label."""

from __future__ import annotations

import numpy as np

from tondo.app.starter.service.draft.profile.measures import correlation, is_numeric
from tondo.app.starter.service.draft.tables import DraftColumn, Floats, Ints

_MIN_SCORE, _MIN_PAIRS, _MAX_CLASSES = 0.25, 100, 3


class RunningValues:
    """Compares the labels with how a column changes from one row of an entity to the next.

    An honest predictor says as much about the label by its next change as by its last one. A
    running value only does so by its last. ``labels`` has NaN for rows that have none.
    """

    def __init__(self, entities: Ints, times: Floats, labels: Floats) -> None:
        order = np.lexsort((times, entities))
        codes = entities[order]
        inner = 1 + np.flatnonzero((codes[:-2] == codes[2:]) & (codes[2:] >= 0))
        inner = inner[~np.isnan(labels[order[inner], 0])]
        self._before, self._rows, self._after = (order[inner + step] for step in (-1, 0, 1))
        self._labels = labels[self._rows].T[:_MAX_CLASSES]

    def includes_label(self, column: DraftColumn) -> bool:
        """Checks whether a column changes with the label of its own row."""
        if not is_numeric(column) or len(self._rows) < _MIN_PAIRS:
            return False
        values = column.floats
        last, following = (
            self._score(values[self._rows] - values[rows]) for rows in (self._before, self._after)
        )
        return last > max(_MIN_SCORE, 4 * following)

    def _score(self, changes: Floats) -> float:
        # The changes of a mean over all rows shrink, so their signs say more.
        return max(
            correlation(each, y) ** 2 for each in (changes, np.sign(changes)) for y in self._labels
        )
