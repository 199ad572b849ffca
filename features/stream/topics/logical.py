"""Wrapper types that preserve a decoded value's logical type, such as a timestamp's unit.

Decoders only wrap (label) values. Conversion happens later and only for the source's declared
columns, so an invalid value in an unused field is harmless.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any, ClassVar


@dataclass(frozen=True, slots=True)
class Encoding:
    """Describes which database column types and defaults survive a message format.

    ``settings`` is a hint for configuring the connector to preserve types, or empty if it already
    does. ``defaults`` contains the known column defaults.
    """

    settings: str = ""
    hides_decimals: bool = False
    defaults: Mapping[str, Any] = field(default_factory=dict, compare=False)


DecodedMessage = tuple[Any, Encoding]
MessageParser = Callable[[bytes], DecodedMessage]


@dataclass(frozen=True, slots=True)
class InvalidValue:
    """A placeholder for an invalid value, with the error message and a hint."""

    what: str
    hint: str = ""


class Ticks(int):
    """A timestamp counted from the Unix epoch in units of ``nanos`` nanoseconds."""

    nanos: ClassVar[int]


class Millis(Ticks):
    """A Unix timestamp in milliseconds."""

    nanos = 10**6


class Micros(Ticks):
    """A Unix timestamp in microseconds."""

    nanos = 10**3


class Nanos(Ticks):
    """A Unix timestamp in nanoseconds."""

    nanos = 1


class ConnectTimestamp(Millis):
    """A Kafka Connect timestamp. Nominally UTC, but Debezium uses it for local times."""


class ProtobufTimestamp(Nanos):
    """A Protobuf Timestamp, which Kafka Connect also uses to encode its timestamps."""


class Local(Ticks):
    """A naive timestamp, without a time zone."""


class LocalMillis(Local, Millis):
    """A local time in milliseconds."""


class LocalMicros(Local, Micros):
    """A local time in microseconds."""


class LocalNanos(Local, Nanos):
    """A local time in nanoseconds."""


class Days(Local):
    """A date, as days since the Unix epoch."""

    nanos = 86_400 * 10**9


class Span(int):
    """A duration or time of day, wrapped so that it is not mistaken for a Unix timestamp."""


class LocalText(str):
    """A naive ISO 8601 timestamp with a misleading "Z" suffix added by Debezium."""

    __slots__ = ()


class UuidText(str):
    """A string that its schema declares as a UUID."""

    __slots__ = ()


class SecondsText(str):
    """A Protobuf Duration in its JSON format, such as "1.5s"."""

    __slots__ = ()


class Long(int):
    """A Protobuf 64-bit integer, which can also be read as a string, as in Protobuf's JSON."""


class Composite(dict[str, Any]):
    """A record that can be read field by field or as one value, such as an amount of money."""

    def __init__(self, fields: Mapping[str, Any], value: Any) -> None:
        super().__init__(fields)
        self.value = value


def decode_scaled_decimal(unscaled: bytes, scale: int) -> Decimal:
    """Decodes an exact Decimal from a big-endian two's complement integer and a scale."""
    sign, digits, _ = Decimal(int.from_bytes(unscaled, "big", signed=True)).as_tuple()
    return Decimal((sign, digits, -scale))
