"""Quantities (a value's dimension and unit), and how scaling and powers change them."""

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

PLAUSIBLE_TIMES = (6 * 10**14, 42 * 10**14)
"""About the years 1989 to 2103, in µs since 1970."""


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
    """A number in which lengths of time cancel, after one of them was converted."""
    CONSTANT = auto()
    UNKNOWN = auto()
    PENDING = auto()
    """A value that depends on another view, and is unknown until its service is resolved."""


@dataclass(frozen=True, slots=True)
class Scale:
    """The size of a number's unit in µs, before (``base``) and after (``unit``) constant factors.

    ``column`` is set if the unit was inferred from that column's name. ``is_epoch`` is true for a
    number that counts from 1970.
    """

    unit: float
    base: float = 1
    column: str = ""
    is_epoch: bool = False


@dataclass(frozen=True, slots=True)
class Quantity:
    """A value's dimension and unit. For a length of time, ``unit`` is the unit's size in µs.

    ``is_duration`` means that the length comes from ``days()`` or the like. ``power`` is the
    exponent of time: -1 for a rate per ``unit``, where 0 is an unclear unit. For a ratio, ``unit``
    is the factor that would have corrected it by hand. A feature's ``scale`` is only for warnings.
    """

    kind: Kind
    unit: float = 0
    is_duration: bool = False
    power: float = 1
    scale: Scale | None = field(default=None, compare=False)

    @property
    def has_unit(self) -> bool:
        """Whether this is a length of time, or a power of one."""
        return self.kind in (Kind.LENGTH, Kind.POWER)

    @property
    def needs_unit(self) -> bool:
        """Whether this is a duration that has not been converted to seconds or a larger unit."""
        return self.is_duration and self.unit < SECOND


TIME, COUNT, UNKNOWN = Quantity(Kind.TIME), Quantity(Kind.COUNT), Quantity(Kind.UNKNOWN)
CONSTANT, PENDING = Quantity(Kind.CONSTANT), Quantity(Kind.PENDING)
SECONDS, MICROSECONDS = Quantity(Kind.LENGTH, SECOND), Quantity(Kind.LENGTH, 1)


def says_microseconds(name: str) -> bool:
    """Whether the name of a column or feature states that it is in microseconds."""
    return name.lower().endswith(("_us", "_usec", "_micros", "_microseconds"))


def quantity_of_test_value(name: str, value: object, dtype: DType) -> Quantity:
    """Infers a feature's quantity from a test value. Plain numbers default to seconds."""
    if dtype == "time":
        return TIME
    if is_duration(value):
        return Quantity(Kind.LENGTH, 1, is_duration=True)
    return MICROSECONDS if says_microseconds(name) else SECONDS


def rescale(length: Quantity, divisor: float) -> Quantity:
    """The quantity after a division: by 2 it is half as long, by 3,600 it is in another unit."""
    if length.kind is Kind.POWER:
        return _rescale_power(length, divisor)
    unit = length.unit * divisor
    for named_unit in (1, MILLISECOND, SECOND, MINUTE):
        if math.isclose(unit, named_unit):
            return replace(length, unit=named_unit)
    is_nanoseconds = math.isclose(unit, 1e-3) and not length.is_duration
    # An average month or year is not a whole number of hours.
    is_calendar = 28 * DAY <= unit <= 366 * DAY
    is_unit = is_multiple(unit, HOUR) or is_calendar or is_nanoseconds
    return replace(length, unit=unit) if is_unit else length


def _rescale_power(quantity: Quantity, divisor: float) -> Quantity:
    """A rate times 3,600 may be per hour, or 3,600 times as high: its unit is then unclear."""
    unit = quantity.unit * abs(divisor) ** (1 / quantity.power)
    if math.isclose(unit, quantity.unit):
        return quantity
    if quantity.unit == 1 and math.isclose(unit, SECOND):
        return replace(quantity, unit=SECOND)
    is_unit = math.isclose(unit, 1) or math.isclose(unit, MINUTE) or is_multiple(unit, HOUR)
    return replace(quantity, unit=0) if is_unit else quantity


def power_of(quantity: Quantity, exponent: float) -> Quantity:
    """Raises a quantity to a power."""
    power = quantity.power * exponent
    if not quantity.has_unit or not power:
        return UNKNOWN
    return replace(quantity, kind=Kind.LENGTH if power == 1 else Kind.POWER, power=power)
