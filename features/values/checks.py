"""Argument validation shared by the definition classes."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta
from typing import Any

from tondo.features.durations import (
    CALENDAR_SPAN,
    DAY,
    HOUR,
    MILLISECOND,
    MINUTE,
    SECOND,
    Duration,
    ScaledDuration,
    as_duration,
    duration,
    is_duration,
)
from tondo.features.errors import DefinitionError


class BareNumber(int):
    """Marks a unitless window length that was probably meant as seconds or milliseconds."""

    __slots__ = ()


def set_fields(definition: Any, **fields: Any) -> None:
    """Sets normalized fields of a frozen definition; for use in ``__post_init__``."""
    for name, value in fields.items():
        object.__setattr__(definition, name, value)


def as_name_tuple(value: Sequence[str] | str) -> tuple[str, ...]:
    """Normalizes a name or list of names to a tuple. Raises DefinitionError otherwise."""
    names = (value,) if isinstance(value, str) else value
    if isinstance(names, (tuple, list)) and all(isinstance(n, str) for n in names):
        return tuple(names)
    raise DefinitionError(
        f"expected a name or a list of names, got {value!r}", "Pass strings, as in ('a', 'b')."
    )


def check_duration(context: str, name: str, value: Any, minimum: int = MILLISECOND) -> None:
    """Raises DefinitionError unless the value is None or an int of at least ``minimum`` µs.

    Anything below a millisecond is probably a number without its unit, as in ``over(7)``.
    """
    if isinstance(value, Duration) and value < minimum:
        raise DefinitionError(
            f"{context}: {name or 'a window'} cannot be {duration(value)}",
            f"Use at least {duration(minimum)}, or omit it if it is optional.",
        )
    if value is not None and (
        type(value) not in (int, Duration, BareNumber) or not minimum <= value <= CALENDAR_SPAN
    ):
        argument = f"{name}={value!r}" if name else repr(value)
        examples = "days(7)" if minimum >= DAY else "hours(3) or days(7)"
        raise DefinitionError(
            f"{context}: {argument} is not a duration", f"Use a duration such as {examples}."
        )


def validate_duration(context: str, name: str, value: Any, least: int = MILLISECOND) -> Any:
    """Converts a duration, a ``timedelta`` or a number of µs to integer µs. None stays None.

    Raises DefinitionError for anything else, and for a number that was evidently meant in
    another unit.
    """
    check_pandas_timedelta(value)
    value = as_duration(value)
    if isinstance(value, ScaledDuration) and abs(value) <= CALENDAR_SPAN:
        value = Duration(round(float(value)))
    check_duration(context, name, value, least)
    if value is None:
        return None
    # A finer hop than intended costs memory, but gives no wrong value.
    if name != "hop" and is_duration(value) and is_round_in_another_unit(int(value)):
        return value  # so that it is not taken for a bare number
    if name == "hop" or not lacks_unit(int(value)):
        return int(value)  # the engines compute with it, which is faster with a plain int
    if is_duration(value):
        return value  # so that it passes again when the definition is copied
    argument = f"{name}={value}" if name else str(value)
    raise DefinitionError(
        f"{context}: {argument} has no unit and would be read as microseconds ({duration(value)})",
        duration_hint(value),
    )


def require_duration(context: str, name: str, value: Any, least: int = MILLISECOND) -> int:
    """Converts a duration or a ``timedelta`` to µs. Raises DefinitionError for a bare number."""
    if not is_duration(as_duration(value)):
        raise DefinitionError(
            f"{context}: {name}={value!r} is not a duration",
            "Use a duration such as hours(3) or days(7).",
        )
    return int(validate_duration(context, name, value, least))


def check_pandas_timedelta(value: Any) -> None:
    """Raises DefinitionError for ``pd.Timedelta(days(7))``, which pandas reads as nanoseconds."""
    if not isinstance(value, timedelta) or getattr(value, "unit", "") != "ns":
        return
    duration_us = abs(int(as_duration(value)))
    if is_round_in_another_unit(duration_us) and _is_round_duration(duration_us * 1_000):
        call = _format_as_call(duration_us * 1_000)
        raise DefinitionError(
            f"{value!r} looks like pd.Timedelta({call}), which pandas reads as nanoseconds",
            f"Use {call} without pandas, or milliseconds({duration_us // MILLISECOND}) if the "
            "shorter duration is intended.",
        )


def duration_hint(number: int, *, as_text: bool = False) -> str:
    """Returns a hint that suggests likely durations for a unitless number, such as days(7)."""
    formatter = duration if as_text else _format_as_call
    suggestions = [
        f"{formatter(number * size)} if it is in {unit}"
        for unit, size in (("milliseconds", MILLISECOND), ("seconds", SECOND))
        if _is_round_duration(number * size)
    ]
    if suggestions:
        return f"Write {', or '.join(suggestions)}."
    if as_text:
        return f"Add a unit (ms, s, min, h or d), as in {number}s."
    return f"Add a unit with seconds({number}), milliseconds(), minutes(), hours() or days()."


def is_round_in_another_unit(duration_us: int) -> bool:
    """Detects a duration that was probably specified in milliseconds or seconds instead of µs.

    Such a number is irregular in µs, but equals whole hours or days in the other unit.
    """
    step = 15 * SECOND if duration_us < 30 * MINUTE else 5 * MINUTE
    return duration_us % step != 0 and any(
        _is_round_duration(duration_us * n) for n in (MILLISECOND, SECOND)
    )


def _is_round_duration(duration_us: int) -> bool:
    """Whether a duration in µs is whole hours (up to 72), days (up to 731) or years (up to 30)."""
    limits = ((HOUR, 72), (DAY, 731), (365 * DAY, 30))
    return any(
        duration_us % unit == 0 and 0 < duration_us <= limit * unit for unit, limit in limits
    )


def _format_as_call(duration_us: int) -> str:
    return f"hours({duration_us // HOUR})" if duration_us % DAY else f"days({duration_us // DAY})"


def lacks_unit(number: int) -> bool:
    """Whether a number was clearly meant in a unit other than µs.

    This covers small counts, such as 7 for days, and common durations in seconds or milliseconds:
    whole minutes up to an hour, whole hours and whole days.
    """
    if number % SECOND == 0:
        return False
    if number <= 3_600:
        return 1 < number < 100 or (number % 60 == 0 and number % MILLISECOND != 0)
    is_hours = number % 3_600 == 0 and number % MILLISECOND != 0
    return is_hours or number % 86_400 == 0 or number % 3_600_000 == 0


def check_strings(context: str, **arguments: Any) -> None:
    """Raises DefinitionError if any keyword argument is not a string."""
    for name, text in arguments.items():
        check_type(context, name, text, str)


def check_type(context: str, name: str, value: Any, types: Any) -> None:
    """Raises DefinitionError unless ``value`` is an instance of ``types``."""
    if not isinstance(value, types):
        raise DefinitionError(
            f"{context}: {name}={value!r} has invalid type {type(value).__name__}",
            f"Use a {' or '.join(k.__name__ for k in getattr(types, '__args__', (types,)))}.",
        )


def check_choice(context: str, name: str, value: str, choices: tuple[str, ...]) -> None:
    """Raises DefinitionError if the value is not one of the choices."""
    if is_array_like(value) or value not in choices:
        raise DefinitionError(
            f"{context}: {name}={value!r} is not supported", f"Use {' or '.join(choices)}."
        )


def is_array_like(value: Any) -> bool:
    """Whether the value is an array, a series or ``pd.NA``, which have no single truth value."""
    return getattr(type(value), "__array_ufunc__", None) is not None
