"""Decides which time each row of a forecast's request is for."""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Sequence
from typing import Any

import numpy as np

from tondo.features.definitions.horizon import FORECAST_TIME, HORIZON_FIELD, Horizon
from tondo.features.durations import DAY
from tondo.features.errors import BadInput
from tondo.features.language.zones import utc_time
from tondo.serving.inputs.fields import format_rfc3339, parse_time

_DATE = re.compile(r"([12]\d{3}-\d\d-\d\d)(?:[T ]00:00:00)?")  # pandas adds the midnight


class ForecastTimes:
    """Gives rows their ``forecast_time``. Times are UTC µs, and threads may share an instance."""

    def __init__(self, horizon: Horizon) -> None:
        self._horizon, self.grid, self._steps = horizon, horizon.grid, horizon.steps
        self._period: tuple[int, int, list[int]] = 0, 0, []

    def parse_time(self, text: object) -> int:
        """Parses a ``forecast_time``. A date is accepted if that whole day is in one period."""
        if self.grid and (match := _DATE.fullmatch(str(text))):
            midnight, zone = parse_time(f"{match[1]}T00:00:00Z"), self.grid.zone or "UTC"
            start, end = utc_time(midnight, zone), utc_time(midnight + DAY, zone)
            if end <= self.grid.around(start)[2]:
                return start
        return parse_time(text)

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
            if self.grid is None:
                return [first, first + 1]
            _, start, end = self.grid.around(now)
            times = self.grid.following(first, len(steps) + 1)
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
