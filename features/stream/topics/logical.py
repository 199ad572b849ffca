"""Wrapper types that preserve a decoded value's logical type, such as a timestamp's unit.

Decoders only label values. They are converted later, if the source reads them, and to the type that
it declares. So a bad value in another field does no harm.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any, ClassVar


@dataclass(frozen=True, slots=True)
class Encoding:
    """The information that a message format preserves about database columns.

    ``settings`` is the hint for a value whose type the format lost; it is empty if types are kept.
    ``defaults`` has the default values of the columns, where they are known.
    """

    settings: str = ""
    hides_decimals: bool = False
    defaults: Mapping[str, Any] = field(default_factory=dict, compare=False)


Decoded = tuple[Any, Encoding]
Parse = Callable[[bytes], Decoded]


@dataclass(frozen=True, slots=True)
class InvalidValue:
    """A placeholder for an invalid value, with the error message and a hint."""

    what: str
    hint: str = ""


class Ticks(int):
    """A time as a count since 1970, in units of ``nanos`` nanoseconds."""

    nanos: ClassVar[int]


class Millis(Ticks):
    """An instant in milliseconds."""

    nanos = 10**6


class Micros(Ticks):
    """An instant in microseconds."""

    nanos = 10**3


class Nanos(Ticks):
    """An instant in nanoseconds."""

    nanos = 1


class ConnectTimestamp(Millis):
    """Kafka Connect's timestamp. It is an instant, but Debezium uses it for local times."""


class ProtobufTimestamp(Nanos):
    """Protobuf's timestamp, to which Kafka Connect converts its own."""


class Local(Ticks):
    """A time without a zone."""


class LocalMillis(Local, Millis):
    """A local time in milliseconds."""


class LocalMicros(Local, Micros):
    """A local time in microseconds."""


class LocalNanos(Local, Nanos):
    """A local time in nanoseconds."""


class Days(Local):
    """A date."""

    nanos = 86_400 * 10**9


class Span(int):
    """A duration or a time of day, which must not be mistaken for a time since 1970."""


class LocalText(str):
    """A local time in ISO 8601, to which Debezium appended a Z."""

    __slots__ = ()


class UuidText(str):
    """Text that should be a UUID."""

    __slots__ = ()


class SecondsText(str):
    """Protobuf's duration, as in its JSON: 1.5s."""

    __slots__ = ()


class Long(int):
    """A Protobuf 64-bit integer, which can also be read as a string, as in Protobuf's JSON."""


class Composite(dict[str, Any]):
    """A record that can be read field by field or as one value, such as an amount of money."""

    def __init__(self, fields: Mapping[str, Any], value: Any) -> None:
        super().__init__(fields)
        self.value = value


def scaled_decimal(unscaled: bytes, scale: int) -> Decimal:
    """The exact decimal for a big-endian two's complement integer and its scale."""
    sign, digits, _ = Decimal(int.from_bytes(unscaled, "big", signed=True)).as_tuple()
    return Decimal((sign, digits, -scale))
