"""Formats and parses times with ``strftime`` codes.

Python's own functions depend on the locale and the C library, so two machines could disagree.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Sequence
from functools import partial
from itertools import pairwise
from typing import NamedTuple

from tondo.features.durations import DAY, HOUR, MINUTE, SECOND
from tondo.features.errors import DefinitionError
from tondo.features.language import civil

_MONTHS = (
    "January", "February", "March", "April", "May", "June", "July", "August", "September",
    "October", "November", "December",
)  # fmt: skip
_WEEKDAYS = ("Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday")
_SHORTHANDS = {"%F": "%Y-%m-%d", "%T": "%H:%M:%S", "%R": "%H:%M", "%D": "%m/%d/%y"}
_TOKEN = re.compile(r"%[-:.]?.?|[^%]+", re.DOTALL)
_JAVA_CODE = re.compile(r"\b(yyyy|YYYY|MMM?|dd|DD|HH|HH24|hh|mm|MI|ss|SSS?)\b")
_YEAR = 365 * DAY
_UP_TO_12, _UP_TO_59 = "1[0-2]|0?[1-9]", r"[0-5]?\d"


class _Code(NamedTuple):
    """A format code.

    Attributes:
        field: The part of a time that it stands for.
        write: Formats the field's value.
        pattern: What it matches, or "" if it cannot be parsed.
        read: Converts a match to the field's value.
    """

    field: str
    write: Callable[[int], str]
    pattern: str = ""
    read: Callable[[str], int] = int


class _Field(NamedTuple):
    """A part of a time, and the µs after which it can change and after which it repeats."""

    get: Callable[[int], int]
    step: int
    cycle: float


def _named(field: str, names: Sequence[str], start: int, length: int | None = None) -> _Code:
    names = [name[:length] for name in names]
    numbers = {name.lower(): number for number, name in enumerate(names, start)}
    return _Code(
        field, lambda n: names[n - start], "|".join(names), lambda text: numbers[text.lower()]
    )


def _read_offset(text: str) -> int:
    digits = text[1:].replace(":", "").ljust(4, "0")
    return (int(digits[:2]) * HOUR + int(digits[2:]) * MINUTE) * (-1 if text[0] == "-" else 1)


def _write_offset(separator: str, offset: int) -> str:
    hours, minutes = divmod(abs(offset) // MINUTE, 60)
    return f"{'-' if offset < 0 else '+'}{hours:02}{separator}{minutes:02}"


def _read_fraction(text: str) -> int:
    return int(text.lstrip(".")[:6].ljust(6, "0"))


def _write_fraction(micros: int) -> str:
    return f".{micros:06}".removesuffix("000") if micros else ""


_FIELDS = {
    "year": _Field(lambda t: civil.civil_from_days(t // DAY)[0], DAY, math.inf),
    "iso_year": _Field(lambda t: civil.iso_week(t)[0], DAY, math.inf),
    "month": _Field(lambda t: civil.civil_from_days(t // DAY)[1], DAY, _YEAR),
    "week": _Field(lambda t: civil.iso_week(t)[1], DAY, _YEAR),
    "day_of_year": _Field(civil.day_of_year, DAY, _YEAR),
    "day": _Field(lambda t: civil.civil_from_days(t // DAY)[2], DAY, 31 * DAY),
    "weekday": _Field(civil.weekday, DAY, 7 * DAY),
    "half_day": _Field(lambda t: t // (12 * HOUR) % 2, HOUR, DAY),
    "hour_of_half_day": _Field(lambda t: (t // HOUR - 1) % 12 + 1, HOUR, DAY),
    "hour": _Field(lambda t: t // HOUR % 24, HOUR, DAY),
    "minute": _Field(lambda t: t // MINUTE % 60, MINUTE, HOUR),
    "second": _Field(lambda t: t // SECOND % 60, SECOND, MINUTE),
    "microsecond": _Field(lambda t: t % SECOND, 1, SECOND),
}
_TWO_DIGITS = "{:02}".format
_OFFSET = r"Z|[+-](?:[01]\d|2[0-3])(?::?[0-5]\d)?"
_CODES = {
    "%Y": _Code("year", "{:04}".format, r"\d{4}"),
    "%y": _Code(
        "year", lambda n: f"{n % 100:02}", r"\d\d", lambda text: (int(text) - 69) % 100 + 1969
    ),
    "%m": _Code("month", _TWO_DIGITS, _UP_TO_12),
    "%b": _named("month", _MONTHS, 1, 3),
    "%B": _named("month", _MONTHS, 1),
    "%d": _Code("day", _TWO_DIGITS, r"3[01]|[12]\d|0?[1-9]"),
    "%j": _Code("day_of_year", "{:03}".format, r"\d{1,3}"),
    "%a": _named("weekday", _WEEKDAYS, 0, 3),
    "%A": _named("weekday", _WEEKDAYS, 0),
    "%H": _Code("hour", _TWO_DIGITS, r"2[0-3]|[01]?\d"),
    "%I": _Code("hour_of_half_day", _TWO_DIGITS, _UP_TO_12),
    "%p": _named("half_day", ("AM", "PM"), 0),
    "%M": _Code("minute", _TWO_DIGITS, _UP_TO_59),
    "%S": _Code("second", _TWO_DIGITS, _UP_TO_59),
    "%f": _Code("microsecond", "{:06}".format, r"\d{1,9}", _read_fraction),
    "%.f": _Code("microsecond", _write_fraction, r"(?:\.\d{1,9})?", _read_fraction),
    "%z": _Code("offset", partial(_write_offset, ""), _OFFSET, _read_offset),
    "%:z": _Code("offset", partial(_write_offset, ":"), _OFFSET, _read_offset),
    "%G": _Code("iso_year", "{:04}".format),
    "%V": _Code("week", _TWO_DIGITS),
    "%u": _Code("weekday", lambda n: str(n + 1)),
    "%w": _Code("weekday", lambda n: str((n + 1) % 7)),
}
_CODES |= {f"%-{letter}": _CODES[f"%{letter}"]._replace(write=str) for letter in "mdjHIMS"}


def _split(format: str, *, for_parsing: bool) -> list[_Code | str]:
    """Splits a format into codes and literal text. Raises DefinitionError for an unknown code."""
    codes = {name: code for name, code in _CODES.items() if code.pattern or not for_parsing}
    parts: list[_Code | str] = []
    for token in _TOKEN.findall(
        _TOKEN.sub(lambda match: _SHORTHANDS.get(match[0], match[0]), format)
    ):
        if token.startswith("%") and token != "%%" and token not in codes:
            raise DefinitionError(
                f"the time format {format!r} has the unsupported code {token!r}",
                f"Use {' '.join(name for name in codes if len(name) == 2)}, or %% for a % sign.",
            )
        parts.append(codes.get(token) or token.replace("%%", "%"))
    fields = {part.field for part in parts if isinstance(part, _Code)}
    if not fields:
        raise DefinitionError(
            f"the time format {format!r} has no % codes", "For example: '%Y-%m-%d %H:%M:%S'."
        )
    if other := _JAVA_CODE.search(" ".join(part for part in parts if isinstance(part, str))):
        raise DefinitionError(
            f"the time format {format!r} has the unsupported code {other[0]!r}",
            "Use only % codes, as in '%Y-%m-%d %H:%M:%S.%f'.",
        )
    if "minute" in fields and "year" in fields and fields <= {"year", "minute", "day"}:
        raise DefinitionError(
            f"the time format {format!r} has minutes (%M) in a date", "Use %m for the month."
        )
    return parts


class TimeFormatter:
    """Formats local times.

    Attributes:
        step: The µs that a time can be rounded down to without changing its text.
        cycle: The µs after which the texts repeat.
    """

    def __init__(self, format: str) -> None:
        self._parts = _split(format, for_parsing=False)
        fields = [
            _FIELDS[part.field]
            for part in self._parts
            if isinstance(part, _Code) and part.field != "offset"
        ]
        self.step = min((each.step for each in fields), default=DAY)
        self.cycle = max((each.cycle for each in fields), default=_YEAR)

    def format(self, local_time: int, offset: int) -> str:
        """Formats a wall-clock time that is ``offset`` µs ahead of UTC."""
        return "".join(
            [
                part
                if isinstance(part, str)
                else part.write(
                    offset if part.field == "offset" else _FIELDS[part.field].get(local_time)
                )
                for part in self._parts
            ]
        )


def _check_complete(format: str, fields: set[str]) -> None:
    """Rejects a format for which parsing would have to invent a part, or ignore one."""
    if {"hour", "half_day"} <= fields or ("day_of_year" in fields and fields & {"month", "day"}):
        raise DefinitionError(
            f"the time format {format!r} has a part twice",
            "Use either %H or %I with %p, and either %j or %m with %d.",
        )
    if "day_of_year" in fields:
        fields = fields | {"month", "day"}
    if "half_day" in fields:
        fields = fields | {"hour"}
    if "year" not in fields and fields & {"month", "day"}:
        prefix = "%Y " if "month" in fields else "%Y-%m "
        raise DefinitionError(
            f"the time format {format!r} has a date without a year",
            "Add the year to the text, as in "
            f"(col('at').strftime({prefix!r}) + col('text')).parse_time({prefix + format!r}).",
        )
    order = ("year", "month", "day", "hour", "minute", "second", "microsecond")
    for before, after in pairwise(index for index, name in enumerate(order) if name in fields):
        if after > before + 1:
            raise DefinitionError(
                f"the time format {format!r} has the {order[after]} but no {order[after - 1]}",
                "Add the missing part. A full format is '%Y-%m-%d %H:%M:%S.%f'.",
            )


class TimeParser:
    """Parses times. Parts that the format lacks are those of 1900-01-01 00:00, as in Python."""

    def __init__(self, format: str) -> None:
        parts = _split(format, for_parsing=True)
        self._codes = [part for part in parts if isinstance(part, _Code)]
        fields = {code.field for code in self._codes}
        if len(fields) < len(self._codes):
            raise DefinitionError(
                f"the time format {format!r} has a part twice",
                "%m is the month, and %M is the minute.",
            )
        if ("half_day" in fields) != ("hour_of_half_day" in fields):
            raise DefinitionError(
                f"the time format {format!r} has only one of %I and %p",
                "Use both, or %H for a 24-hour clock.",
            )
        if "weekday" in fields and fields.isdisjoint({"day", "day_of_year"}):
            raise DefinitionError(
                f"the time format {format!r} has a weekday without a date",
                "To number weekdays, use lookup({'Mon': 0, 'Tue': 1}).",
            )
        _check_complete(format, fields)
        patterns = (
            f"({part.pattern})"
            if isinstance(part, _Code)
            else " ++".join(map(re.escape, re.split(" +", part)))
            for part in parts
        )
        self._pattern = re.compile("".join(patterns), re.ASCII | re.IGNORECASE)

    def parse(self, text: str) -> tuple[int, int | None] | None:
        """Returns the wall-clock time and its UTC offset, if it has one. None for invalid text."""
        match = self._pattern.fullmatch(text)
        if match is None:
            return None
        fields = {
            code.field: code.read(part)
            for code, part in zip(self._codes, match.groups(), strict=True)
        }
        year, month, day = fields.get("year", 1900), fields.get("month", 1), fields.get("day", 1)
        end_month = month + 1
        if "day_of_year" in fields:
            month, end_month, day = 1, 13, fields["day_of_year"]
        date = civil.month_start(year, month) + day - 1
        if not (year and day and date < civil.month_start(year, end_month)):
            return None
        hour = fields.get(
            "hour", fields.get("hour_of_half_day", 0) % 12 + 12 * fields.get("half_day", 0)
        )
        seconds = (hour * 60 + fields.get("minute", 0)) * 60 + fields.get("second", 0)
        return date * DAY + seconds * SECOND + fields.get("microsecond", 0), fields.get("offset")
