"""Counts changes over time."""

from __future__ import annotations

import numpy as np
import pyarrow as pa

from tondo.features.durations import DAY, HOUR, MINUTE, SECOND
from tondo.features.values.timestamps import format_timestamp
from tondo.training.comparison.results import ReplayPeriod
from tondo.training.comparison.tallies import count_states
from tondo.training.package.arrays import Ints

_MAX_PERIODS = 64
_LENGTHS = (
    *(SECOND, 10 * SECOND, MINUTE, 10 * MINUTE, HOUR, 6 * HOUR, DAY),
    *(7 * DAY * 4**power for power in range(9)),
)
"""Each length is a multiple of the previous one, so that periods can be merged."""


class Timeline:
    """Counts per period. Periods get longer as the time range grows."""

    def __init__(self) -> None:
        self.period = _LENGTHS[0]
        self._counts_by_start: dict[int, Ints] = {}

    def add(self, times: pa.ChunkedArray, states: Ints) -> None:
        """Counts a batch, whose rows may be in any order."""
        micros = np.asarray(times.cast(pa.int64()))
        bounds = [int(micros.min()), int(micros.max()), *self._counts_by_start]
        first, last = min(bounds), max(bounds)
        self.period = period = next(
            length
            for length in _LENGTHS
            if length >= self.period and last // length - first // length < _MAX_PERIODS
        )
        origin = first // period
        counts = count_states(micros // period - origin, states, _MAX_PERIODS)
        for start, earlier_counts in self._counts_by_start.items():
            counts[start // period - origin] += earlier_counts
        used = np.flatnonzero(counts[:, 0]).tolist()
        self._counts_by_start = {(origin + index) * period: counts[index] for index in used}

    def result(self) -> list[ReplayPeriod]:
        """Returns the periods that have rows."""
        return [
            {
                "start": format_timestamp(start),
                "rows": int(rows),
                "changed": int(changed),
                "decisions": int(decisions),
            }
            for start, (rows, changed, decisions) in self._counts_by_start.items()
        ]
