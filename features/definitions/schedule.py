"""The regular times at which entities get a row."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import date, timedelta

import numpy as np
import pyarrow as pa

from tondo.features.definitions.periods import (
    Period,
    Times,
    format_period,
    validate_period,
    validate_time,
    validate_zone,
)
from tondo.features.durations import DAY
from tondo.features.errors import BadInput, DefinitionError
from tondo.features.language.zones import local_time, utc_times
from tondo.features.values.checks import set_fields
from tondo.features.values.distinct import sorted_distinct

_FIRST_MONDAY = 4 * DAY
_REFERENCE_TIME = 20_089 * DAY
"""Steps within a day use the UTC offset of 2025-01-01, as many have changed since 1970."""
_MEAN_MONTH = 146_097 * DAY // 4_800
_MAX_TIMES = 1_000_000


@dataclass(frozen=True, slots=True)
class Schedule:
    """Regular times that do not depend on any data. Raises DefinitionError if invalid.

    Args:
        every: A duration, or calendar months such as ``"1mo"``.
        active_within: An entity gets a row only if it had an event at most this long before.
        anchor: Any one of the times. Defaults to midnight; on a Monday for whole weeks, and on
            January 1 for months.
        zone: The time zone whose calendar counts days and months. Defaults to the anchor's named
            zone, and otherwise to UTC.
    """

    every: int | timedelta | str
    active_within: int | timedelta | str | None = None
    anchor: date | str | int | None = None
    zone: str | None = None

    def __post_init__(self) -> None:
        context = "regular rows"
        if self.every is None:
            raise DefinitionError(f"{context} need an interval", "Set every=, such as days(7).")
        zone = self.zone or getattr(getattr(self.anchor, "tzinfo", None), "key", None)
        validate_zone(context, zone)
        set_fields(
            self,
            every=validate_period(context, "every", self.every),
            active_within=validate_period(context, "active_within", self.active_within),
            anchor=validate_time(context, "anchor", self.anchor, zone),
            zone=zone,
        )

    def times(self, start: int, until: int) -> Times:
        """Returns the times from ``start`` to ``until``, both included, in UTC µs."""
        zone, step = self.zone or "UTC", Period.of(self.every)
        length = step.months * _MEAN_MONTH + step.elapsed
        if (until - start) // length > _MAX_TIMES:
            raise BadInput(
                f"every={format_period(self.every)} gives more than {_MAX_TIMES:,} times",
                "Use a longer interval.",
            )
        origin = _FIRST_MONDAY if length % (7 * DAY) == 0 and not step.months else 0
        is_local = not Period.of(self.every, zone=zone).is_fixed
        if isinstance(self.anchor, int):
            origin = local_time(self.anchor, zone) if is_local else self.anchor
        elif not is_local:
            origin -= local_time(_REFERENCE_TIME, zone) - _REFERENCE_TIME
        counts = np.arange((start - origin) // length - 1, (until - origin) // length + 3)
        times = origin + counts * length
        if step.months:
            times = np.array([step.shift(np.array([origin]), int(n))[0] for n in counts], np.int64)
        if is_local:
            times = sorted_distinct(utc_times(times, pa.repeat(zone, len(times))).values)
        return np.asarray(times[(times >= start) & (times <= until)])
