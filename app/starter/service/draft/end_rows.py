"""Detects entity attributes that leak the label of the entity's first or last row.

A static attribute is about equally predictive for all of an entity's rows. A column such as current
status is far more predictive for the last row.
"""

from __future__ import annotations

import numpy as np

from tondo.app.starter.service.draft.measures import Ints, key_codes, to_floats
from tondo.app.starter.service.draft.outcomes import Outcome
from tondo.app.starter.service.draft.tables import DraftColumn, Table
from tondo.training.checks.leaks import LEAK_THRESHOLD, explained_variance

_MIN_ROWS, _MAX_ROWS = 30, 50_000


class EndRowLeakDetector:
    """Detects leaks by comparing each entity's first and last rows with its other rows.

    Rows are sorted by event time, or else kept in file order. Columns passed to the methods must be
    aligned with the full table.
    """

    def __init__(self, table: Table, time: str, outcome: Outcome, key: tuple[str, ...]) -> None:
        codes, outcomes = key_codes(table, key), outcome.numbers()
        times = to_floats(table.columns[time]) if time else np.zeros(table.rows)
        rows = np.flatnonzero((codes >= 0) & ~np.isnan(times) & ~np.isnan(outcomes[:, 0]))
        rows = rows[np.bincount(codes[rows])[codes[rows]] > 1]
        rows = rows[np.lexsort((times[rows], codes[rows]))][:_MAX_ROWS]
        if outcome.answer == "value":  # ranks, so that a few large values do not dominate
            outcomes = np.searchsorted(np.sort(outcomes[rows, 0]), outcomes).astype(np.float64)
        is_last, is_first = (
            np.diff(codes[rows], append=-1) != 0,
            np.diff(codes[rows], prepend=-1) != 0,
        )
        self._rows_by_end = {
            "last": (rows[is_last], rows[~is_last]),
            "first": (rows[is_first], rows[~is_first]),
        }
        self._outcomes, self._outcome, self._key = outcomes, outcome, " and ".join(key)

    def reason(self, column: DraftColumn) -> str:
        """Returns the reason why a column seems to copy one row's outcome, or ""."""
        for name, (end_rows, other_rows) in self._rows_by_end.items():
            if self._effective_sample_size(end_rows) < _MIN_ROWS:
                continue
            variance = self._explained_variance(column, end_rows)
            if (
                variance > LEAK_THRESHOLD
                and self._explained_variance(column, other_rows) < variance - 0.1
            ):
                label = self._outcome.column.name
                return f"it leaks {label} from the {name} row with the same {self._key}"
        return ""

    def warning(self, column: DraftColumn) -> str:
        """Warns if a column predicts each entity's last row far better than earlier rows."""
        last_rows, earlier_rows = self._rows_by_end["last"]
        rows = min(
            self._effective_sample_size(last_rows), self._effective_sample_size(earlier_rows)
        )
        if rows < _MIN_ROWS:
            return ""
        last_score, earlier_score = (
            self._explained_variance(column, last_rows),
            self._explained_variance(column, earlier_rows),
        )
        if last_score < max(2 * earlier_score, earlier_score + 0.05 + 3 / np.sqrt(rows)):
            return ""
        return (
            f"Check: {column.name} explains {last_score:.0%} of the outcome in the last row of "
            f"each {self._key}, but {earlier_score:.0%} in earlier rows. If it is updated after "
            "an outcome, the score is too high: remove it from definitions.py."
        )

    def _explained_variance(self, column: DraftColumn, rows: Ints) -> float:
        return explained_variance(to_floats(column)[rows], self._outcomes[rows])

    def _effective_sample_size(self, rows: Ints) -> int:
        """Returns the effective sample size, which is lower for imbalanced outcomes."""
        counts = np.unique(to_floats(self._outcome.column)[rows], return_counts=True)[1]
        return min(len(rows), 4 * (len(rows) - int(counts.max(initial=0))))
