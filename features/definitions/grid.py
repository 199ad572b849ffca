"""The regular times at which a forecast was trained, and is scored."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from tondo.features.durations import Duration

if TYPE_CHECKING:
    from tondo.features.definitions.periods import Period, Times

_RECENT: dict[Grid, tuple[int, int, int]] = {}
"""The last result of each grid's ``around``, which requests need again and again."""


@dataclass(frozen=True, slots=True)
class Grid:
    """Times (UTC µs) that are ``every`` µs or months apart, as for a ``Spine`` or ``Horizon``."""

    every: int | str
    anchor: int | None = None
    zone: str | None = None

    def around(self, time: int) -> tuple[int, int, int]:
        """Returns the latest grid time that is not after ``time``, between its two neighbors."""
        recent = _RECENT.get(self)
        if recent is None or not recent[1] <= time < recent[2]:
            times = self._times(time, time)
            index = int(times.searchsorted(time, side="right"))
            recent = _RECENT[self] = int(times[index - 2]), int(times[index - 1]), int(times[index])
        return recent

    def floor(self, time: int) -> int:
        """Returns the latest grid time that is not after ``time``."""
        return self.around(time)[1]

    def floor_all(self, times: Times, shift: int | Times = 0) -> Times:
        """Applies ``floor`` to at least one time, and then moves by ``shift`` steps."""
        if self._period.is_fixed:  # listing the minutes of years would be slow
            step = self._period.elapsed
            return times - (times - self.floor(0)) % step + shift * step
        extra_steps = abs(shift) if isinstance(shift, int) else int(abs(shift).max())
        grid = self._times(int(times.min()), int(times.max()), extra_steps)
        floors: Times = grid[grid.searchsorted(times, side="right") - 1 + shift]
        return floors

    def longest_gap(self, times: Times) -> int:
        """Returns the most grid times that lie between two neighbors of sorted grid ``times``."""
        if len(times) < 2:
            return 0
        if self._period.is_fixed:
            return int((times[1:] - times[:-1]).max()) // self._period.elapsed - 1
        positions = self._times(int(times[0]), int(times[-1])).searchsorted(times)
        return int((positions[1:] - positions[:-1]).max()) - 1

    def following(self, time: int, count: int) -> list[int]:
        """Returns the first ``count`` grid times from ``time`` on."""
        times = self._times(time, time, count)
        return [*map(int, times[times >= time][:count])]

    @property
    def _every(self) -> int | str:
        return self.every if isinstance(self.every, str) else Duration(self.every)

    @property
    def _period(self) -> Period:
        from tondo.features.definitions.periods import Period

        return Period.of(self._every, zone=self.zone)

    def _times(self, first: int, last: int, extra_steps: int = 0) -> Times:
        from tondo.features.definitions.schedule import Schedule

        margin = (3 + extra_steps) * self._period.longest
        schedule = Schedule(self._every, None, self.anchor, self.zone)
        return schedule.times(first - margin, last + margin)
