"""Finds the events in a linked table that precede each training row."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from tondo.training.drafting.profile.measures import count_groups, shared_codes
from tondo.training.drafting.tables import DraftColumn, Floats, Ints


class PriorEvents:
    """An in-memory point-in-time join for evaluating candidate features.

    ``keys`` and ``timestamps`` (µs) describe the training rows; ``event_keys`` and ``times``
    describe the events. Every result has one value per training row.
    """

    def __init__(
        self,
        keys: Sequence[DraftColumn],
        timestamps: Floats,
        event_keys: Sequence[DraftColumn],
        times: DraftColumn,
    ) -> None:
        self._codes, codes = shared_codes(keys, event_keys)
        self._moments = np.nan_to_num(timestamps, nan=-np.inf, posinf=np.inf)
        event_times = times.floats
        rows = np.flatnonzero((codes >= 0) & ~np.isnan(event_times))
        self._times, ranks = np.unique(event_times[rows], return_inverse=True)
        # One sorted number for key and time lets a binary search find both.
        positions = codes[rows] * (len(self._times) + 1) + ranks
        order = np.argsort(positions, kind="stable")
        self._rows, self._positions = rows[order], positions[order]
        sizes = np.bincount(codes[rows] + 1, minlength=count_groups(self._codes) + 1)
        self._start_indices = np.append(0, np.cumsum(sizes))[self._codes + 1]
        self._end_indices = self._index(self._moments)

    def _index(self, timestamps: Floats | float) -> Ints:
        """Returns the index of each key's first event at or after the given timestamp."""
        ranks = np.searchsorted(self._times, timestamps)
        return np.searchsorted(self._positions, self._codes * (len(self._times) + 1) + ranks)

    def _range(self, start: float, end: float) -> tuple[Ints, Ints]:
        first = self._start_indices if start == -np.inf else self._index(self._moments + start)
        if not end:
            return first, self._end_indices
        return first, self._index(np.inf if end == np.inf else self._moments + end)

    def count(self, start: float = -np.inf, end: float = 0) -> Floats:
        """Counts the events in [start, end), given as µs offsets from each row's timestamp."""
        first, last = self._range(start, end)
        return (last - first).astype(np.float64)

    def sum(self, values: Floats, start: float = -np.inf, end: float = 0) -> Floats:
        """Sums ``values`` over the events in [start, end), with NaN as zero."""
        sums = np.concatenate([[0], np.cumsum(np.nan_to_num(values[self._rows]))])
        first, last = self._range(start, end)
        return np.asarray(sums[last] - sums[first])

    def mean(self, values: Floats) -> Floats:
        """Returns the mean of ``values`` over each row's earlier events, or NaN if it has none."""
        counts = self.sum((~np.isnan(values)).astype(np.float64))
        return np.asarray(self.sum(values) / np.where(counts, counts, np.nan))

    def latest(self) -> Ints:
        """Returns the index of each row's last earlier event, or -1."""
        rows = np.append(self._rows, -1)[self._end_indices - 1]
        return np.asarray(np.where(self._end_indices > self._start_indices, rows, -1))
