"""Converts Protobuf messages to dictionaries, compiling one reader per message type."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from functools import partial
from typing import Any
from zoneinfo import ZoneInfo

import numpy as np
from google.protobuf import json_format
from google.protobuf.unknown_fields import UnknownFieldSet

from tondo.features.stream.topics.logical import (
    Composite,
    Days,
    InvalidValue,
    LocalNanos,
    Long,
    Nanos,
    ProtobufTimestamp,
    SecondsText,
    decode_scaled_decimal,
)

ValueReader = Callable[[Any], Any]
_EPOCH = datetime(1970, 1, 1)  # noqa: DTZ001  a local time
_NULL_OR_ZERO = InvalidValue(
    "this Protobuf schema cannot distinguish NULL from 0, false or an empty string",
    "Set value.converter.optional.for.nullables=true.",
)


def message_reader(descriptor: Any) -> ValueReader:
    """Builds the converter for a message type. Unset optional fields become None."""
    read = _compile_message_reader(descriptor, {})
    fields = descriptor.fields_by_name
    is_change = all(name in fields for name in ("before", "after", "op", "source", "ts_ms"))
    # Debezium declares ts_ms as nullable, so it shows whether the converter preserves nulls.
    if not is_change or fields["ts_ms"].has_presence or fields["after"].message_type is None:
        return read
    columns = [
        field.name for field in fields["after"].message_type.fields if not field.has_presence
    ]

    def read_change(message: Any) -> Any:
        change = read(message)
        for row in filter(None, (change["before"], change["after"])):
            row |= {name: _NULL_OR_ZERO for name in columns if row[name] in (0, "", b"")}
        return change

    return read_change


def _compile_message_reader(descriptor: Any, readers: dict[str, ValueReader]) -> ValueReader:
    name = descriptor.full_name
    if name in readers:
        return readers[name]
    if name == "google.protobuf.Timestamp":
        return lambda message: ProtobufTimestamp(message.seconds * 10**9 + message.nanos)
    if name == "google.protobuf.Duration":
        return partial(_try_convert, lambda message: SecondsText(_as_json(message)))
    if descriptor.file.name == "google/protobuf/wrappers.proto":
        read_value = _value_reader(descriptor.fields[0], readers)
        return lambda message: read_value(message.value)
    if name.startswith("google.protobuf."):
        return partial(_try_convert, _as_json)
    plan: list[tuple[str, bool, ValueReader]] = []
    combine = _COMPOSITE_READERS.get(name)

    def read(message: Any) -> Any:
        fields = {
            key: None
            if is_optional and not message.HasField(key)
            else convert(getattr(message, key))
            for key, is_optional, convert in plan
        }
        for unknown_field in UnknownFieldSet(message):  # the parser skips values of another type
            if field := descriptor.fields_by_number.get(unknown_field.field_number):
                fields[field.name] = InvalidValue("the value does not match its schema")
        return Composite(fields, _try_convert(combine, message)) if combine else fields

    readers[name] = read  # before its fields, because a type may contain itself
    plan += [
        (field.name, field.has_presence, _field_reader(field, readers))
        for field in descriptor.fields
    ]
    return read


def _field_reader(field: Any, readers: dict[str, ValueReader]) -> ValueReader:
    if field.message_type and field.message_type.GetOptions().map_entry:
        read_entry = _value_reader(field.message_type.fields_by_name["value"], readers)
        return lambda entries: {_format_map_key(key): read_entry(entries[key]) for key in entries}
    read = _value_reader(field, readers)
    # Older versions of the library only have the label, and newer ones only is_repeated.
    is_repeated = (
        field.is_repeated if hasattr(field, "is_repeated") else field.label == field.LABEL_REPEATED
    )
    return (lambda values: list(map(read, values))) if is_repeated else read


def _value_reader(field: Any, readers: dict[str, ValueReader]) -> ValueReader:
    if field.message_type:
        return _compile_message_reader(field.message_type, readers)
    if field.enum_type:
        names = {value.number: value.name for value in reversed(field.enum_type.values)}
        return lambda number: names.get(number) or Long(number)
    if field.cpp_type in (field.CPPTYPE_INT64, field.CPPTYPE_UINT64):
        return Long
    if field.cpp_type == field.CPPTYPE_FLOAT:
        return _shortest_float
    return lambda value: value


def _shortest_float(number: float) -> float:
    """Returns a float32's shortest form (0.1, not 0.10000000149). Whole numbers stay exact."""
    return number if number.is_integer() else float(str(np.float32(number)))


def _format_map_key(key: Any) -> str:
    return key if isinstance(key, str) else str(key).lower()


def _try_convert(convert: ValueReader, message: Any) -> Any:
    try:
        return convert(message)
    except (ArithmeticError, KeyError, TypeError, ValueError, json_format.Error) as error:
        return InvalidValue(f"invalid {message.DESCRIPTOR.full_name}: {error}")


def _as_json(message: Any) -> Any:
    return json_format.MessageToDict(
        message, preserving_proto_field_name=True, always_print_fields_with_no_presence=True
    )


def _to_date(message: Any) -> date:
    return date(message.year, message.month, message.day)


def _to_time(message: Any) -> time:
    return time(message.hours, message.minutes, message.seconds, message.nanos // 1_000)


def _to_timestamp(message: Any) -> Nanos:
    local_time = datetime.combine(_to_date(message), _to_time(message))
    offset = timedelta(seconds=message.utc_offset.seconds)
    if message.HasField("time_zone"):
        offset = ZoneInfo(message.time_zone.id).utcoffset(local_time) or timedelta()
    logical_type = Nanos if message.WhichOneof("time_offset") else LocalNanos
    return logical_type((local_time - _EPOCH - offset) // timedelta(microseconds=1) * 1_000)


_COMPOSITE_READERS: Mapping[str, ValueReader] = {
    "confluent.type.Decimal": lambda message: decode_scaled_decimal(message.value, message.scale),
    "google.type.Date": lambda message: Days((_to_date(message) - _EPOCH.date()).days),
    "google.type.DateTime": _to_timestamp,
    "google.type.Decimal": lambda message: Decimal(message.value or 0),
    "google.type.Money": lambda message: Decimal(f"{message.units * 10**9 + message.nanos}E-9"),
    "google.type.TimeOfDay": _to_time,
}
