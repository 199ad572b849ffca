"""Dimensions and units of values, with rules for scaling and exponentiation."""

from __future__ import annotations

import math
from dataclasses import dataclass, field, replace
from enum import Enum, auto

from tondo.features.durations import (
    DAY,
    HOUR,
    MILLISECOND,
    MINUTE,
    SECOND,
    is_duration,
    is_multiple,
)
from tondo.features.values.dtypes import DType

PLAUSIBLE_TIME_RANGE = (6 * 10**14, 42 * 10**14)
"""The range of plausible timestamps in epoch microseconds, roughly 1989 to 2103."""


class Kind(Enum):
    """The dimension of a value, such as a time, a duration or a count."""

    TIME = auto()
    LENGTH = auto()
    """A length of time in a known unit."""
    POWER = auto()
    """Any other power of a length of time, such as a rate."""
    COUNT = auto()
    """A number without a unit."""
    RATIO = auto()
    """A dimensionless ratio of durations that required a unit conversion."""
    CONSTANT = auto()
    UNKNOWN = auto()
    PENDING = auto()
    """A value that depends on another view, and is unknown until its service is resolved."""


@dataclass(frozen=True, slots=True)
class Scale:
    """The time unit of a numeric value, tracked through constant factors.

    Attributes:
        unit: The unit's size in µs after constant factors are applied.
        base: The unit's original size in µs.
        column: The column whose name implied the unit, if any.
        is_epoch: Whether the value is a Unix timestamp.
    """

    unit: float
    base: float = 1
    column: str = ""
    is_epoch: bool = False


@dataclass(frozen=True, slots=True)
class Origin:
    """Inferred properties of a feature's value other than its unit. Empty fields are unknown.

    Attributes:
        keys: What a map's keys were before they became strings, from the outermost map inward.
        formatted_from: The original type of a string that was taken from a map's keys.
        zone: The zone in which a time was truncated, as messages show it.
        is_midnight: Whether it was truncated to a day or a longer period.
        is_date: Whether it comes from ``date()``.
        is_in_text_order: Whether a list is ordered by numeric keys that were sorted as strings.
        is_map_values: Whether a list has a map's values in the order of its keys.
        part: The calendar function that a number or string comes from, such as ``hour``.
        part_zone: The zone that was named for that function, if any.
        is_guess: Whether the type was inferred from a test value.
    """

    dtype: DType = ""
    keys: tuple[Quantity, ...] = ()
    formatted_from: DType = ""
    zone: str = ""
    is_midnight: bool = False
    is_date: bool = False
    is_in_text_order: bool = False
    is_guess: bool = False
    is_map_values: bool = False
    part: str = ""
    part_zone: str = ""


@dataclass(frozen=True, slots=True)
class Quantity:
    """A value's dimension and unit.

    For a time span, ``unit`` is the unit's size in µs, or 0 if it is ambiguous. For a ratio, it is
    the equivalent manual conversion factor. ``is_duration`` is true if the value comes from a
    helper such as ``days()``. ``power`` is the exponent of time, such as -1 for a rate. ``scale``
    is used only for warnings. ``is_per_day`` marks a value that comes from a slope against time.
    """

    kind: Kind
    unit: float = 0
    is_duration: bool = False
    power: float = 1
    scale: Scale | None = field(default=None, compare=False)
    origin: Origin = field(default=Origin(), compare=False)
    is_per_day: bool = field(default=False, compare=False)

    @property
    def has_unit(self) -> bool:
        """Whether the quantity has a time unit, as durations and rates do."""
        return self.kind in (Kind.LENGTH, Kind.POWER)

    @property
    def needs_unit(self) -> bool:
        """Whether this is a duration that has not been converted to seconds or a larger unit."""
        return self.is_duration and self.unit < SECOND


TIME, COUNT, UNKNOWN = Quantity(Kind.TIME), Quantity(Kind.COUNT), Quantity(Kind.UNKNOWN)
CONSTANT, PENDING = Quantity(Kind.CONSTANT), Quantity(Kind.PENDING)
SECONDS, MICROSECONDS = Quantity(Kind.LENGTH, SECOND), Quantity(Kind.LENGTH, 1)


def has_microsecond_suffix(name: str) -> bool:
    """Whether a column or feature name has a microsecond suffix, such as ``_us``."""
    return name.lower().endswith(("_us", "_usec", "_micros", "_microseconds"))


def quantity_of_test_value(name: str, value: object, dtype: DType) -> Quantity:
    """Infers a feature's quantity from a test value. Plain numbers default to seconds."""
    if dtype == "time":
        return TIME
    if is_duration(value):
        return Quantity(Kind.LENGTH, 1, is_duration=True)
    return MICROSECONDS if has_microsecond_suffix(name) else SECONDS


def rescale(quantity: Quantity, divisor: float) -> Quantity:
    """Returns the quantity that results from dividing by a constant.

    A conversion factor such as 3,600 changes the unit. Other divisors, such as 2, do not.
    """
    if quantity.kind is Kind.POWER:
        return _rescale_power(quantity, divisor)
    unit = quantity.unit * divisor
    for named_unit in (1, MILLISECOND, SECOND, MINUTE):
        if math.isclose(unit, named_unit):
            return replace(quantity, unit=named_unit)
    is_nanoseconds = math.isclose(unit, 1e-3) and not quantity.is_duration
    # An average month or year is not a whole number of hours.
    is_calendar_unit = 28 * DAY <= unit <= 366 * DAY
    is_known_unit = is_multiple(unit, HOUR) or is_calendar_unit or is_nanoseconds
    return replace(quantity, unit=unit) if is_known_unit else quantity


def _rescale_power(quantity: Quantity, divisor: float) -> Quantity:
    """Rescales a rate or other power of time.

    A factor such as 3,600 could be a conversion or a multiplier, so it makes the unit ambiguous.
    """
    unit = quantity.unit * abs(divisor) ** (1 / quantity.power)
    if math.isclose(unit, quantity.unit):
        return quantity
    if quantity.unit == 1 and math.isclose(unit, SECOND):
        return replace(quantity, unit=SECOND)
    is_known_unit = math.isclose(unit, 1) or math.isclose(unit, MINUTE) or is_multiple(unit, HOUR)
    return replace(quantity, unit=0) if is_known_unit else quantity


def raise_to_power(quantity: Quantity, exponent: float) -> Quantity:
    """Raises a quantity to a power."""
    power = quantity.power * exponent
    if not quantity.has_unit or not power:
        return UNKNOWN
    return replace(quantity, kind=Kind.LENGTH if power == 1 else Kind.POWER, power=power)
