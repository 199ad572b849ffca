"""Calendar offsets such as ``-1mo``, for single times and for columns."""

from __future__ import annotations

import re
from typing import Any

import numpy as np
import pyarrow as pa

from tondo.features.durations import CALENDAR_SPAN, DAY, HOUR, MILLISECOND, MINUTE, SECOND
from tondo.features.errors import DefinitionError
from tondo.features.language import civil
from tondo.features.language.columns import Array, Result
from tondo.features.language.zones import local_time, local_times, utc_time, utc_times

_MONTHS = {"y": 12, "q": 3, "mo": 1}
_DAYS = {"w": 7, "d": 1}
_MICROSECONDS = {"h": HOUR, "ms": MILLISECOND, "m": MINUTE, "s": SECOND, "us": 1}
_PART = f"([0-9]{{1,18}})({'|'.join([*_MONTHS, *_DAYS, *_MICROSECONDS])})"


class Offset:
    """Months and days on the calendar, followed by elapsed time."""

    def __init__(self, text: str) -> None:
        sign, parts = -1 if text.startswith("-") else 1, re.findall(_PART, text)
        self.months, self.days, self.elapsed_us = (
            sign * sum(int(count) * sizes.get(unit, 0) for count, unit in parts)
            for sizes in (_MONTHS, _DAYS, _MICROSECONDS)
        )
        length = abs((self.months * 30 + self.days) * DAY + self.elapsed_us)
        if not re.fullmatch(f"[-+]?({_PART})+", text) or length > CALENDAR_SPAN:
            raise DefinitionError(
                f"offset_by() does not accept {text!r}",
                "Use whole numbers of y, q, mo, w, d, h, m or s, as in '-1d' or '1y6mo', up to "
                "10,000 years.",
            )

    def move_date(self, time: Any) -> Any:
        """Adds the months and days to wall-clock times."""
        if self.months:
            year, month, day = civil.civil_from_days(time // DAY)
            year, month_index = divmod(year * 12 + month - 1 + self.months, 12)
            date = civil.month_start(year, month_index + 1) + day - 1
            excess = date - civil.month_start(year, month_index + 2) + 1
            time = (date - excess * (excess > 0)) * DAY + time % DAY
        return time + self.days * DAY


def shift(time: Any, offset: Offset) -> Any:
    """Shifts a time, or an array of times, in UTC."""
    return offset.move_date(time) + offset.elapsed_us


def shift_local_time(time: int, zone: str, offset: Offset) -> int:
    """Shifts a time on a zone's calendar."""
    local_us = local_time(time, zone)
    if offset.months or offset.days:
        time = utc_time(offset.move_date(local_us), zone)
    return time + offset.elapsed_us


def shift_local_times(times: Array, zones: pa.StringArray, offset: Offset) -> Result:
    """Applies ``shift_local_time`` to a column."""
    local = local_times(times, zones)
    if offset.months or offset.days:
        times = np.asarray(utc_times(offset.move_date(local.values), zones).values)
    return local._replace(values=times + offset.elapsed_us)
