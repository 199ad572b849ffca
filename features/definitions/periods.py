"""Lengths of time that are fixed, such as ``days(7)``, or follow a calendar, such as "1mo"."""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import UTC, date, datetime
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.durations import DAY, HOUR, MILLISECOND, duration
from tondo.features.errors import DefinitionError
from tondo.features.language.offsets import Offset, shift, shift_local_times
from tondo.features.language.zones import check_zone, utc_time
from tondo.features.values.checks import check_type, validate_duration
from tondo.features.values.timestamps import to_epoch_micros

Times = npt.NDArray[np.int64]
_MONTHS_BY_UNIT = {"mo": 1, "q": 3, "y": 12}
_MONTHS = r"([1-9][0-9]{0,2})(mo|q|y)"


@dataclass(frozen=True, slots=True)
class Period:
    """Months and days on the calendar of ``zone`` (None for UTC), followed by elapsed µs."""

    months: int = 0
    days: int = 0
    elapsed: int = 0
    zone: str | None = None

    @classmethod
    def of(cls, *lengths: Any, zone: str | None = None) -> Period:
        """Adds up results of ``validate_period``. With a zone, whole days are calendar days."""
        months = days = elapsed = 0
        for length in lengths:
            if isinstance(length, str):
                months += int(length.removesuffix("mo"))
            elif zone is not None and int(length) % DAY == 0:
                days += int(length) // DAY
            else:
                elapsed += int(length)
        return cls(months, days, elapsed, zone)

    @property
    def is_fixed(self) -> bool:
        """Whether the length is the same at all times."""
        return not (self.months or self.days)

    @property
    def longest(self) -> int:
        """The length in µs, with the longest months and a change to winter time."""
        years, months = divmod(self.months, 12)
        clock_change = 0 if self.is_fixed or self.zone in (None, "UTC") else HOUR
        return (years * 366 + months * 31 + self.days) * DAY + self.elapsed + clock_change

    def shift(self, times: Times, count: int = 1) -> Times:
        """Moves times (UTC µs) by ``count`` periods."""
        if self.is_fixed:
            return times + count * self.elapsed
        n, sign = abs(count), "-" * (count < 0)
        offset = Offset(f"{sign}{n * self.months}mo{n * self.days}d{n * self.elapsed}us")
        if self.zone is None:
            return np.asarray(shift(times, offset))
        return np.asarray(shift_local_times(times, pa.repeat(self.zone, len(times)), offset).values)


def validate_period(context: str, name: str, value: Any, *, allow_zero: bool = False) -> Any:
    """Returns a duration in µs, or calendar months such as ``"3mo"``. None stays None."""
    if not isinstance(value, str):
        length = validate_duration(context, name, value, least=0 if allow_zero else MILLISECOND)
        return validate_duration(context, name, value) if length else length
    if months := parse_months(value):
        return months
    raise DefinitionError(
        f"{context}: {name}={value!r} is not a duration",
        "Use a duration such as days(7), or calendar months such as '1mo', '1q' or '1y'.",
    )


def parse_months(text: str) -> str:
    """Converts months, quarters or years to the form ``"3mo"``. Returns "" for any other text."""
    match = re.fullmatch(_MONTHS, text)
    return f"{int(match[1]) * _MONTHS_BY_UNIT[match[2]]}mo" if match else ""


def format_period(length: Any) -> str:
    """Formats a result of ``validate_period``."""
    return length if isinstance(length, str) else duration(length)


def validate_zone(context: str, zone: Any) -> None:
    """Raises DefinitionError unless ``zone`` is None or the name of a time zone."""
    if zone is not None:
        check_type(context, "zone", zone, str)
        check_zone(zone, f"{context}: zone")


def validate_time(context: str, name: str, value: Any, zone: str | None) -> int | None:
    """Converts a time to UTC µs. Dates and naive times require a ``zone``. None stays None."""
    if value is None or type(value) is int:
        return value
    hint = f"Use a datetime with a time zone, or a string as in {name}='2025-01-06T00:00:00Z'."
    try:
        time = datetime.fromisoformat(value.isoformat() if isinstance(value, date) else value)
    except TypeError, ValueError:
        raise DefinitionError(f"{context}: {name}={value!r} is not a time", hint) from None
    micros = to_epoch_micros(time.replace(tzinfo=time.tzinfo or UTC))
    if time.tzinfo is not None:
        return micros
    if zone is None:
        raise DefinitionError(f"{context}: {name}={value} has no time zone", hint)
    return utc_time(micros, zone)
