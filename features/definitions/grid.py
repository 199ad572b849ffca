"""The regular times at which a forecast was trained, and is scored."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from tondo.features.durations import Duration

if TYPE_CHECKING:
    from tondo.features.definitions.periods import Times


@dataclass(frozen=True, slots=True)
class Grid:
    """The times of a ``Spine`` with ``every``, which is in µs or in months. Times are in UTC µs."""

    every: int | str
    anchor: int | None = None
    zone: str | None = None

    def around(self, time: int) -> tuple[int, int, int]:
        """Returns the latest grid time that is not after ``time``, between its two neighbors."""
        times = self._times(time, time)
        index = int(times.searchsorted(time, side="right"))
        return int(times[index - 2]), int(times[index - 1]), int(times[index])

    def floor(self, time: int) -> int:
        """Returns the latest grid time that is not after ``time``."""
        return self.around(time)[1]

    def floor_all(self, times: Times) -> Times:
        """Applies ``floor`` to at least one time."""
        grid = self._times(int(times.min()), int(times.max()))
        return grid[grid.searchsorted(times, side="right") - 1]

    def _times(self, first: int, last: int) -> Times:
        from tondo.features.definitions.periods import Period
        from tondo.features.labels.schedule import Schedule

        every = self.every if isinstance(self.every, str) else Duration(self.every)
        margin = 3 * Period.of(every).longest
        return Schedule(every, None, self.anchor, self.zone).times(first - margin, last + margin)
