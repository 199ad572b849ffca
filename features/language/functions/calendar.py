"""The calendar and time zones."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from datetime import UTC, timedelta
from typing import TYPE_CHECKING, Any
from zoneinfo import ZoneInfo

import numpy as np
import pyarrow as pa

from tondo.features.durations import DAY, HOUR, MINUTE, SECOND, as_duration, is_duration
from tondo.features.errors import DefinitionError, ValueStateError
from tondo.features.language import civil
from tondo.features.language.columns import Array, Result
from tondo.features.language.functions.building import (
    call,
    nodes,
    require_choice,
    require_string,
)
from tondo.features.language.functions.casts import describe_input
from tondo.features.language.functions.registry import (
    FUNCTIONS,
    CalendarPart,
    Overload,
    Unit,
    define,
)
from tondo.features.language.offsets import Offset, shift, shift_local_time, shift_local_times
from tondo.features.language.time_formats import TimeFormatter, TimeParser
from tondo.features.language.zones import (
    check_zone,
    local_period_start,
    local_period_starts,
    local_time,
    local_times,
    utc_time,
)

if TYPE_CHECKING:
    from tondo.features.language.expressions import Call, Expr, Operand

_YEAR = 365 * DAY
_FIXED_PERIODS = {"second": SECOND, "minute": MINUTE, "hour": HOUR, "day": DAY}
_CALENDAR_PERIODS = {"1w": "week", "1mo": "month", "1q": "quarter", "1y": "year"}
_MAX_TIME = 2**62
"""146,000 years. Truncating or shifting a time beyond it gives null, so neither can overflow."""


def _define_part[Builder: Callable[..., Any]](
    function: Callable[[Any], Any],
    values: range | None,
    cycle: int | None,
    examples: Mapping[str, Any],
) -> Callable[[Builder], Builder]:
    overload = Overload("time -> int", function, function)
    return define(
        overload, unit=Unit.COUNT, calendar=CalendarPart(values, cycle), examples=examples
    )


def _zone_name(function: str, zone: Any) -> Expr:
    name = nodes.to_expr(zone.key if isinstance(zone, ZoneInfo) else "UTC" if zone is UTC else zone)
    if isinstance(name, nodes.Lit):
        check_zone(str(name.value), function)
    return name


def _zone_failure(node: Call) -> str:
    return "" if isinstance(node.args[1], nodes.Lit) else "an unknown time zone"


def _time_and_zone(value: Any) -> tuple[Expr, ...]:
    """Returns a time, followed by its zone if the call that produced it had one."""
    time = nodes.to_expr(value)
    if not isinstance(time, nodes.Call) or time.op not in FUNCTIONS:
        return (time,)
    if time.op == "date":  # a date is midnight UTC, whichever zone it was taken in
        return (time,)
    if time.op == "in_zone":
        return time.args
    index = FUNCTIONS[time.op].zone_argument
    return (time,) if index is None else (time, *time.args[index:])


def _part(op: str, value: Any) -> Expr:
    time, *zone = _time_and_zone(value)
    return call(op, call("in_zone", time, *zone) if zone else time)


def _parse_period(every: Any) -> str | int:
    """Returns the name of a calendar period, or the length of a fixed one in µs."""
    length: Any = None
    if isinstance(every, str):
        if (name := _CALENDAR_PERIODS.get(every, every)) in _CALENDAR_PERIODS.values():
            return str(name)
        length = _FIXED_PERIODS.get(every)
        if match := re.fullmatch("([0-9]{1,9})(s|m|min|h|d)", every):
            length = int(match[1]) * next(
                us for name, us in _FIXED_PERIODS.items() if name.startswith(match[2])
            )
    elif is_duration(as_duration(every)):
        length = nodes.lit(every).value
    if length and length >= 1 and DAY % length == 0 == length % 1:
        return int(length)
    names = ", ".join(map(repr, (*_FIXED_PERIODS, *_CALENDAR_PERIODS.values())))
    raise DefinitionError(
        f"truncate() does not accept {every!r}",
        f"Use {names}, or a duration that divides a day, such as minutes(15).",
    )


def _time_overload(
    signature: str, row: Callable[..., int], column: Callable[..., Result], fails: Any = ""
) -> Overload:
    def bounded_row(time: int, *args: Any) -> int | None:
        is_in_range = -_MAX_TIME < time < _MAX_TIME
        result = row(time if is_in_range else 0, *args)  # an unknown zone is still an error
        return result if is_in_range else None

    def bounded_column(times: Array, *args: Any) -> Result:
        nulls = (times <= -_MAX_TIME) | (times >= _MAX_TIME)
        return column(np.where(nulls, 0, times), *args)._replace(nulls=nulls)

    return Overload(signature, bounded_row, bounded_column, fails=fails)


def _local_dates(times: Array, zones: pa.StringArray) -> Result:
    local = local_times(times, zones)
    return local._replace(values=local.values // DAY * DAY)


def _format_local_time(time: int, zone: str, formatter: TimeFormatter) -> str:
    local_us = local_time(time, zone)
    return formatter.format(local_us, local_us - time)


def _format_times(local_us: Array, formatter: TimeFormatter, offsets: Any = 0) -> pa.Array:
    """Formats each distinct text once, since many times share a date."""
    steps, step_indices = np.unique(local_us // formatter.step, return_inverse=True)
    offsets, offset_indices = np.unique(offsets, return_inverse=True)
    codes, indices = np.unique(step_indices * len(offsets) + offset_indices, return_inverse=True)
    pairs = zip(
        steps[codes // len(offsets)].tolist(), offsets[codes % len(offsets)].tolist(), strict=True
    )
    texts = [formatter.format(step * formatter.step, offset) for step, offset in pairs]
    return pa.array(texts, pa.string()).take(indices)


def _format_local_times(times: Array, zones: pa.StringArray, formatter: TimeFormatter) -> Result:
    local = local_times(times, zones)
    return local._replace(values=_format_times(local.values, formatter, local.values - times))


def _time_parser(format: str, is_strict: bool) -> Callable[[str, str | None], int | None]:
    parser = TimeParser(format)

    def parse(text: str, zone: str | None) -> int | None:
        parsed = parser.parse(text)
        if parsed is None:
            if is_strict:
                raise ValueStateError(f"{text!r} is not a time in the format {format}")
            return None
        local_us, offset = parsed
        return (
            utc_time(local_us, zone)
            if offset is None and zone is not None
            else local_us - (offset or 0)
        )

    return parse


def _parse_failure(node: Call) -> str:
    format, is_strict = node.params
    causes = (
        [f"{describe_input(node.args[0])} that is not a time in the format {format!r}"]
        if is_strict
        else []
    )
    return " or ".join(filter(None, [*causes, _zone_failure(node) if node.args[1:] else ""]))


class CalendarMethods:
    """The methods of timestamps."""

    __slots__ = ()

    @define(
        Overload("time, str -> time", local_time, local_times, fails=_zone_failure),
        zone_argument=1,
        hint="Use a timestamp and a time zone name (str).",
        examples={"t.in_zone('Asia/Tokyo').hour()": 23, "t.in_zone(zone).hour()": 10},
    )
    def in_zone(self, zone: str | ZoneInfo | Operand) -> Expr:
        """Sets the time zone for the calendar part, or other calendar function, that follows.

        Args:
            zone: An IANA time zone name, or an expression that evaluates to one. An unknown
                constant name is rejected; an unknown computed name results in the ``error`` state.
        """
        return call("in_zone", self, _zone_name("in_zone", zone))

    @_define_part(lambda t: t // SECOND % 60, range(60), MINUTE, {"t.second()": 15})
    def second(self) -> Expr:
        """Extracts the second (0 to 59). Uses UTC unless ``in_zone`` sets a time zone."""
        return _part("second", self)

    @_define_part(lambda t: t // MINUTE % 60, range(60), HOUR, {"t.minute()": 30})
    def minute(self) -> Expr:
        """Extracts the minute (0 to 59). Uses UTC unless ``in_zone`` sets a time zone."""
        return _part("minute", self)

    @_define_part(lambda t: t // HOUR % 24, range(24), DAY, {"t.hour()": 14})
    def hour(self) -> Expr:
        """Extracts the hour (0 to 23). Uses UTC unless ``in_zone`` sets a time zone."""
        return _part("hour", self)

    @_define_part(civil.weekday, range(7), 7 * DAY, {"t.weekday()": 6})
    def weekday(self) -> Expr:
        """Extracts the weekday (Monday is 0). Uses UTC unless ``in_zone`` sets a time zone."""
        return _part("weekday", self)

    @_define_part(
        lambda t: civil.civil_from_days(t // DAY)[2], range(1, 32), 31 * DAY, {"t.day()": 10}
    )
    def day(self) -> Expr:
        """Extracts the day of the month. Uses UTC unless ``in_zone`` sets a time zone."""
        return _part("day", self)

    @_define_part(civil.day_of_year, range(1, 367), _YEAR, {"t.day_of_year()": 70})
    def day_of_year(self) -> Expr:
        """Extracts the day of the year, from 1. Uses UTC unless ``in_zone`` sets a time zone."""
        return _part("day_of_year", self)

    @_define_part(lambda t: civil.iso_week(t)[1], range(1, 54), _YEAR, {"t.week()": 10})
    def week(self) -> Expr:
        """Extracts the ISO week (1 to 53). Uses UTC unless ``in_zone`` sets a time zone."""
        return _part("week", self)

    @_define_part(
        lambda t: civil.civil_from_days(t // DAY)[1], range(1, 13), _YEAR, {"t.month()": 3}
    )
    def month(self) -> Expr:
        """Extracts the month (1 to 12). Uses UTC unless ``in_zone`` sets a time zone."""
        return _part("month", self)

    @_define_part(civil.days_in_month, range(28, 32), _YEAR, {"t.days_in_month()": 31})
    def days_in_month(self) -> Expr:
        """Extracts the length of the month. Uses UTC unless ``in_zone`` sets a time zone."""
        return _part("days_in_month", self)

    @_define_part(
        lambda t: (civil.civil_from_days(t // DAY)[1] + 2) // 3,
        range(1, 5),
        _YEAR,
        {"t.quarter()": 1},
    )
    def quarter(self) -> Expr:
        """Extracts the quarter (1 to 4). Uses UTC unless ``in_zone`` sets a time zone."""
        return _part("quarter", self)

    @_define_part(lambda t: civil.civil_from_days(t // DAY)[0], None, None, {"t.year()": 2024})
    def year(self) -> Expr:
        """Extracts the year. Uses UTC unless ``in_zone`` sets a time zone."""
        return _part("year", self)

    @_define_part(lambda t: civil.iso_week(t)[0], None, None, {"t.iso_year()": 2024})
    def iso_year(self) -> Expr:
        """Extracts the year of the ISO week. Uses UTC unless ``in_zone`` sets a time zone."""
        return _part("iso_year", self)

    @define(
        _time_overload(
            "time -> time",
            civil.period_start,
            lambda times, period: Result(civil.period_start(times, period)),
        ),
        _time_overload("time, str -> time", local_period_start, local_period_starts, _zone_failure),
        unit=Unit.TIME,
        zone_argument=1,
        examples={
            "t.truncate('week')": "2024-03-04T00:00:00Z",
            "t.in_zone(zone).truncate('day')": "2024-03-10T05:00:00Z",
            "t.in_zone(zone).truncate(hours(4)).hour()": 8,
        },
    )
    def truncate(self, every: str | int | timedelta) -> Expr:
        """Returns the time at which the period began, in UTC or in the zone of ``in_zone``.

        ``every`` is ``second``, ``minute``, ``hour``, ``day``, ``week`` (from Monday), ``month``,
        ``quarter``, ``year``, or a duration that divides a day. If clocks skipped the start, the
        period begins after the gap. An hour that clocks repeat is two periods.
        """
        return call("truncate", *_time_and_zone(self), params=(_parse_period(every),))

    @define(
        _time_overload("time -> time", lambda t: t // DAY * DAY, lambda t: Result(t // DAY * DAY)),
        _time_overload(
            "time, str -> time",
            lambda time, zone: local_time(time, zone) // DAY * DAY,
            _local_dates,
            _zone_failure,
        ),
        unit=Unit.TIME,
        zone_argument=1,
        examples={
            "t.date()": "2024-03-10T00:00:00Z",
            "t.in_zone('Pacific/Auckland').date()": "2024-03-11T00:00:00Z",
            "t.in_zone(zone).date().day()": 10,
        },
    )
    def date(self) -> Expr:
        """Returns the calendar date, in UTC or in the zone of ``in_zone``, as midnight UTC.

        Dates differ by whole days, and can be compared with ``datetime.date`` constants.
        """
        return call("date", *_time_and_zone(self))

    @define(
        _time_overload("time -> time", shift, lambda times, offset: Result(shift(times, offset))),
        _time_overload("time, str -> time", shift_local_time, shift_local_times, _zone_failure),
        unit=Unit.TIME,
        prepare=Offset,
        zone_argument=1,
        examples={
            "t.offset_by('-1mo')": "2024-02-10T14:30:15Z",
            "t.in_zone(zone).offset_by('-1d')": "2024-03-09T15:30:15Z",
            "t.in_zone(zone).offset_by('1y').truncate('day')": "2025-03-10T04:00:00Z",
        },
    )
    def offset_by(self, by: str) -> Expr:
        """Shifts a time on the calendar, in UTC or in the zone of ``in_zone``.

        In ``by``, the units ``y``, ``q``, ``mo``, ``w`` and ``d`` keep the time of day, while
        ``h``, ``m`` and ``s`` add elapsed time. A day that the month lacks becomes its last day. A
        time that clocks repeat is the earlier one; one that they skip is the end of the gap.
        """
        if not isinstance(by, str):
            raise DefinitionError(
                "offset_by() requires a constant str",
                "For example: offset_by('-1d'). To add a duration, write t + hours(3).",
            )
        return call("offset_by", *_time_and_zone(self), params=(require_string("offset_by", by),))

    @define(
        Overload("time -> str", lambda time, formatter: formatter.format(time, 0), _format_times),
        Overload("time, str -> str", _format_local_time, _format_local_times, fails=_zone_failure),
        prepare=TimeFormatter,
        zone_argument=1,
        examples={
            "t.strftime('%Y-%m-%d')": "2024-03-10",
            "t.in_zone(zone).strftime('%a %H:%M %z')": "Sun 10:30 -0400",
        },
    )
    def strftime(self, format: str) -> Expr:
        """Formats a time as a string. Uses UTC unless ``in_zone`` sets a time zone."""
        return call("strftime", *_time_and_zone(self), params=(require_string("strftime", format),))

    @define(
        Overload("str -> time", lambda text, parse: parse(text, None), fails=_parse_failure),
        Overload(
            "str, str -> time", lambda text, zone, parse: parse(text, zone), fails=_parse_failure
        ),
        unit=Unit.TIME,
        prepare=_time_parser,
        zone_argument=1,
        hint="Use a str. For a number such as 20240310, write cast(str).parse_time('%Y%m%d').",
        examples={
            "lit('03/27').parse_time('%m/%y')": "2027-03-01T00:00:00Z",
            "lit('2024-07-01 09:00').parse_time('%F %R', zone=zone)": "2024-07-01T13:00:00Z",
            "s.parse_time('%F', strict=False)": None,
        },
    )
    def parse_time(
        self, format: str, zone: str | ZoneInfo | Operand | None = None, *, strict: bool = True
    ) -> Expr:
        """Parses a string as a time. It is read as UTC, unless it has ``%z`` or a ``zone`` is set.

        A local time that clocks repeat is the earlier one; one that they skip is the end of the
        gap. Text that does not fit the ``format`` is an ``error``, or null with ``strict=False``.
        """
        params = (
            require_string("parse_time", format),
            require_choice("parse_time", strict, True, False),
        )
        zones = () if zone is None else (_zone_name("parse_time", zone),)
        return call("parse_time", self, *zones, params=params)
