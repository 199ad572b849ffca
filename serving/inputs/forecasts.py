"""Decides which time each row of a forecast's request is for."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from typing import Any

import numpy as np

from tondo.features.definitions.horizon import FORECAST_TIME, HORIZON_FIELD, Horizon
from tondo.features.errors import BadInput
from tondo.serving.inputs.fields import format_rfc3339


class ForecastTimes:
    """Gives rows their ``forecast_time``. Times are UTC µs, and threads may share an instance."""

    def __init__(self, horizon: Horizon) -> None:
        self._horizon, self._grid, self._steps = horizon, horizon.grid, horizon.steps
        self._period: tuple[int, int, list[int]] = 0, 0, []

    def fill(self, rows: Sequence[dict[str, Any]], now: int) -> None:
        """Completes the rows. Raises BadInput for a horizon that the model has not learned."""
        horizon, steps, times = self._horizon, self._steps, self._starts(now)
        for row in rows:
            name, time = row[HORIZON_FIELD], row[FORECAST_TIME]
            index = (steps[-1] if name is None else horizon.parse(name)) - steps[0]
            if time is not None:
                index, named_index = self._find(time, times), index
                if name is not None and index != named_index:
                    raise BadInput(
                        f"a row's {HORIZON_FIELD!r} and {FORECAST_TIME!r} disagree", "Remove one."
                    )
            row[FORECAST_TIME] = times[index]

    def _starts(self, now: int) -> list[int]:
        """Returns the start of each horizon's period, followed by the end of the last one."""
        start, end, times = self._period
        if not start <= now < end:
            steps = self._steps
            first = int(self._horizon.forecast_times(np.array([now]), steps[0])[0])
            if self._grid is None:
                return [first, first + 1]
            _, start, end = self._grid.around(now)
            times = self._grid.following(first, len(steps) + 1)
            self._period = start, end, times
        return times

    def _find(self, time: int, times: list[int]) -> int:
        if not times[0] <= time < times[-1]:
            first, last = format_rfc3339(times[0]), format_rfc3339(times[-2])
            raise BadInput(
                f"this model forecasts {self._horizon.describe()} ahead, which is now for "
                f"{' to '.join(dict.fromkeys([first, last]))}, not for {format_rfc3339(time)}",
                f"Remove {FORECAST_TIME!r}. For past times, use: tondo models predict",
            )
        return bisect_right(times, time) - 1
