"""Time unit names, and unit inference from column names."""

from __future__ import annotations

import math
import re

from tondo.features.durations import DAY, HOUR, MILLISECOND, MINUTE, SECOND

_NAMES_BY_UNIT = {
    1e-3: ("nanoseconds", "nanos", "ns"),
    1: ("microseconds", "micros", "usec", "us"),
    MILLISECOND: ("milliseconds", "millis", "msec", "ms"),
    SECOND: ("seconds", "secs", "sec", "s"),
    MINUTE: ("minutes", "mins", "min"),
    HOUR: ("hours", "hrs", "hr", "h"),
    DAY: ("days",),
    7 * DAY: ("weeks", "wks"),
    30 * DAY: ("months", "mths"),
    365 * DAY: ("years", "yrs"),
}
"""Maps each unit's size in µs to its name and abbreviations."""
_NON_DURATION_NAME = re.compile(r"(\d|(^|_)(per|last|past|m|km))_[a-z]+$")
"""Matches names that end in a unit but are not durations, such as bytes_per_s."""


def unit_in_name(column: str) -> float | None:
    """Returns the unit (in µs) implied by a name such as wait_ms, termDays or days_to_ship."""
    snake_case = re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "_", column).lower()
    first_word, *other_words = snake_case.split("_")
    if (
        other_words[1:]
        and other_words[-1] == "min"
        and (unit := unit_in_name(snake_case[: -len("_min")]))
    ):
        return unit  # wait_s_min is a minimum
    if _NON_DURATION_NAME.search(snake_case):
        return None
    suffix_units = (
        unit for unit, names in _NAMES_BY_UNIT.items() if other_words and other_words[-1] in names
    )
    prefix_units = (
        unit
        for unit, names in _NAMES_BY_UNIT.items()
        if first_word == names[0] and "per" not in other_words
    )
    return next(suffix_units, None) or next(prefix_units, None)


def unit_name(unit: float) -> str:
    """Returns a unit's name given its size in µs, or "" if no unit matches."""
    tolerance = 0.04 if unit > 28 * DAY else 1e-9  # months and years have no exact length
    sizes = (size for size in _NAMES_BY_UNIT if math.isclose(unit, size, rel_tol=tolerance))
    return next((_NAMES_BY_UNIT[size][0] for size in sizes), "")


def format_unit_call(unit: float) -> str:
    """Formats a unit of at least 1 ms as Python code, such as ``hours(1)`` or ``days(7)``."""
    return f"days({round(unit / DAY)})" if unit > DAY else f"{unit_name(unit)}(1)"


def nearest_unit(duration: float) -> float:
    """Returns the named unit that is closest to ``duration`` µs on a log scale."""
    # Skip weeks: they are so close to days that a day count divided by 3 would match them.
    return min(_NAMES_BY_UNIT.keys() - {7 * DAY}, key=lambda unit: abs(math.log(duration / unit)))
