"""The calendar and time zones."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import UTC
from typing import TYPE_CHECKING, Any
from zoneinfo import ZoneInfo

from tondo.features.durations import DAY, HOUR, MINUTE, SECOND
from tondo.features.language import civil
from tondo.features.language.functions.building import (
    call,
    nodes,
)
from tondo.features.language.functions.registry import (
    FUNCTIONS,
    Builder,
    CalendarPart,
    Overload,
    Unit,
    define,
)
from tondo.features.language.zones import check_zone, local_time, local_times

if TYPE_CHECKING:
    from tondo.features.language.expressions import Call, Expr, Operand

_YEAR = 365 * DAY


def _define_part(
    function: Callable[[Any], Any],
    values: range | None,
    cycle: int | None,
    examples: Mapping[str, Any],
) -> Callable[[Builder], Builder]:
    overload = Overload("time -> int", function, function)
    return define(
        overload, unit=Unit.COUNT, calendar=CalendarPart(values, cycle), examples=examples
    )


def _zone_name(zone: Any) -> Expr:
    name = nodes.to_expr(zone.key if isinstance(zone, ZoneInfo) else "UTC" if zone is UTC else zone)
    if isinstance(name, nodes.Lit):
        check_zone(str(name.value))
    return name


def _zone_failure(node: Call) -> str:
    return "" if isinstance(node.args[1], nodes.Lit) else "an unknown time zone"


def _time_and_zone(value: Any) -> tuple[Expr, ...]:
    """Returns a time, followed by its zone if the call that produced it had one."""
    time = nodes.to_expr(value)
    if not isinstance(time, nodes.Call) or time.op not in FUNCTIONS:
        return (time,)
    if time.op == "in_zone":
        return time.args
    index = FUNCTIONS[time.op].zone_argument
    return (time,) if index is None else (time, *time.args[index:])


def _part(op: str, value: Any) -> Expr:
    time, *zone = _time_and_zone(value)
    return call(op, call("in_zone", time, *zone) if zone else time)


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
        """Sets the time zone for the calendar part, ``truncate`` or ``strftime`` that follows.

        Args:
            zone: An IANA time zone name, or an expression that evaluates to one. An unknown
                constant name is rejected; an unknown computed name results in the ``error`` state.
        """
        return call("in_zone", self, _zone_name(zone))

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
