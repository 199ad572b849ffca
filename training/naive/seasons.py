"""Infers the seasons of rows at regular times from the step between them."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np

from tondo.features.durations import DAY
from tondo.features.values.distinct import sorted_distinct
from tondo.training.package.arrays import Ints

_LENGTHS = {"day": DAY, "week": 7 * DAY, "year": 365.2425 * DAY}
_MONTH = 28 * DAY
_STEP_TOLERANCE = 0.1
"""Allows for daylight saving, and for months of different lengths."""


@dataclass(frozen=True, slots=True)
class Season:
    """A cycle of ``steps`` steps of ``step`` µs each, one of which is at the time ``origin``."""

    name: str
    steps: int
    step: int
    origin: int

    def phases(self, times: Ints) -> Ints:
        """Returns each time's nearest step within the cycle."""
        return (times - self.origin + self.step // 2) // self.step % self.steps


def find_seasons(times: Ints) -> list[Season]:
    """Returns the two shortest seasons that have several steps, or none for irregular times."""
    times = sorted_distinct(times)
    if len(times) < 3:
        return []
    gaps = np.diff(times)
    step = int(np.quantile(gaps, 0.5, method="lower"))
    if np.mean(np.abs(gaps - step) <= _STEP_TOLERANCE * step) < 0.5:
        return []
    return [
        # Any one month's length would drift away from the calendar.
        Season(name, steps, step if step < _MONTH else int(length / steps), int(times[-1]))
        for name, length in _LENGTHS.items()
        if (steps := round(length / step)) > 1
    ][:2]
