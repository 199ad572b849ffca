"""Converts decoded values to a source's declared column types."""

from __future__ import annotations

import re
from base64 import b64encode
from collections.abc import Callable, Mapping
from dataclasses import replace
from datetime import datetime, time, timedelta
from decimal import Decimal
from functools import partial
from hashlib import md5
from itertools import islice
from math import isnan
from types import NoneType
from typing import Any
from uuid import UUID

from tondo.features.reading.column import ColumnContext
from tondo.features.reading.format import Format
from tondo.features.reading.json_rows import column_values
from tondo.features.stream.topics import extended_json, logical
from tondo.features.stream.topics.casting import cast_values, convert_by_group
from tondo.features.stream.topics.changes import REPLICA_IDENTITY_HINT, Row
from tondo.features.stream.topics.logical import Encoding, InvalidValue, decode_scaled_decimal
from tondo.features.stream.topics.time_columns import TimestampConverter
from tondo.features.values.dtypes import DType, element_dtype

_PLACEHOLDER = "__debezium_unavailable_value"
_PLACEHOLDER_BYTES = _PLACEHOLDER.encode()
_PLACEHOLDER_NUMBERS = list(_PLACEHOLDER_BYTES)
_PLACEHOLDER_STRINGS = (
    _PLACEHOLDER,
    b64encode(_PLACEHOLDER_BYTES).decode(),
    _PLACEHOLDER_BYTES.hex(),
    f'{{"{_PLACEHOLDER}":"{_PLACEHOLDER}"}}',
    str(UUID(bytes=md5(_PLACEHOLDER_BYTES, usedforsecurity=False).digest(), version=3)),
)
"""Debezium's stand-in for an unchanged large value, as text, bytes, hstore and UUID."""
_UNAVAILABLE_VALUE = InvalidValue(
    "Debezium sent a placeholder for an unchanged large value", REPLICA_IDENTITY_HINT
)
_BASE64_PATTERN = re.compile(r"(?!Infinity$)(?:[A-Za-z0-9+/]{4})*[A-Za-z0-9+/]{2}[A-Za-z0-9+/=]{2}")
_UUID_PATTERN = re.compile(r"(?:urn:uuid:|\{)?(?:[0-9a-fA-F]-?){32}\}?")
_DECIMAL_HINT = (
    "Set value.converter.schemas.enable=true or decimal.handling.mode=double. If numbers are sent "
    'as text, add decimal="." to the source.'
)


class ColumnExtractor:
    """Extracts and converts one column. ``encoding`` is set for relational database rows."""

    def __init__(self, name: str, dtype: DType, format: Format, encoding: Encoding | None) -> None:
        self._name, self._dtype = name, dtype
        self._column = ColumnContext("", name, 1, replace(format, read_as=None), format.decimal)
        self._time_converter = TimestampConverter(self._column, encoding)
        self._hides_decimals = encoding is not None and encoding.hides_decimals
        self._parent_field = name.rpartition(".")[0] if encoding else ""
        self._replacements: dict[str, Any] = {
            **dict.fromkeys(_PLACEHOLDER_STRINGS, _UNAVAILABLE_VALUE),
            **(format.read_as or {}).get(name, {}),
        }

    def __call__(self, rows: list[Row]) -> list[Any]:
        """Extracts and converts the column from each row. Failures become ``InvalidValue``."""
        values = column_values(rows, self._name)
        if self._name.endswith(".$date"):
            values = [{"$date": value} for value in values]
        if self._parent_field and None in values:
            values = [
                _UNAVAILABLE_VALUE if isinstance(parent, dict) and _PLACEHOLDER in parent else value
                for parent, value in zip(
                    column_values(rows, self._parent_field), values, strict=True
                )
            ]
        return self._read_values(self._dtype, values)

    def _read_values(self, dtype: DType, values: list[Any]) -> list[Any]:
        return convert_by_group(
            list(map(type, values)), values, partial(self._read_values_of_type, dtype)
        )

    def _read_values_of_type(self, dtype: DType, value_type: type, values: list[Any]) -> list[Any]:
        if value_type is not str:
            return self._convert(dtype, value_type, values)
        if not self._replacements.keys().isdisjoint(values):
            values = [self._replacements.get(text, text) for text in values]
        if dtype in ("float", "int"):
            may_be_base64 = self._hides_decimals and not self._column.decimal
            values = [
                _reject_base64(v) if may_be_base64 or str(v)[-1:] == "=" else v for v in values
            ]
        return convert_by_group(list(map(type, values)), values, partial(self._convert, dtype))

    def _convert(self, dtype: DType, value_type: type, values: list[Any]) -> list[Any]:
        if value_type in (NoneType, InvalidValue) or _matches_dtype(dtype, value_type, values):
            return values
        if "<" in dtype:
            return self._read_nested(dtype, values)
        if converter := _find_converter(dtype, value_type):
            return self._read_values(
                dtype, [_try_convert(converter, value, dtype) for value in values]
            )
        if dtype == "time":
            return self._time_converter.read(value_type, values)
        return cast_values(self._column, values, dtype)

    def _read_nested(self, dtype: DType, values: list[Any]) -> list[Any]:
        is_map, element_type = dtype.startswith("map<"), element_dtype(dtype)
        containers = [
            _try_convert(_to_map if is_map else _to_list, value, dtype) for value in values
        ]
        items: list[Any] = []
        for container in containers:
            if type(container) is not InvalidValue:
                items += container.values() if is_map else container
        if element_type == "float":  # embeddings may mix booleans with numbers
            items = [float(item) if type(item) is bool else item for item in items]
        converted_items = iter(self._read_values(element_type, items))

        def rebuild(container: Any) -> Any:
            elements = list(islice(converted_items, len(container)))
            if InvalidValue in map(type, elements):
                return next(element for element in elements if type(element) is InvalidValue)
            return dict(zip(container, elements, strict=True)) if is_map else elements

        return [each if type(each) is InvalidValue else rebuild(each) for each in containers]


def _matches_dtype(dtype: DType, value_type: type, values: list[Any]) -> bool:
    """Returns whether the values already match ``dtype``, so conversion can be skipped."""
    if value_type is int:
        return dtype == "int" and min(values) >= -(2**63) and max(values) < 2**63
    if value_type is str:
        return dtype == "str" and all(map(str.isascii, values))
    return (value_type, dtype) in ((float, "float"), (bool, "bool"))


def _reject_base64(value: Any) -> Any:
    # Very few decimals encode to digits only, and nearby values would stop the stream anyway.
    if isinstance(value, str) and _BASE64_PATTERN.fullmatch(value) and not value.isdecimal():
        return InvalidValue(
            f"{value!r} may be a base64-encoded decimal with an unknown scale", _DECIMAL_HINT
        )
    return value


def _try_convert(convert: Callable[[Any], Any], value: Any, dtype: DType) -> Any:
    try:
        return convert(value)
    except ArithmeticError, KeyError, TypeError, ValueError:
        return InvalidValue(f"{value!r} is not {dtype}", "Fix the source's schema or the producer.")


def _find_converter(dtype: DType, value_type: type) -> Callable[[Any], Any] | None:
    """Returns the next conversion step from Python type ``value_type`` to ``dtype``, or None."""
    if converter := _CONVERTERS_BY_TARGET.get((value_type, dtype)) or _DEFAULT_CONVERTERS.get(
        value_type
    ):
        return converter
    if dtype == "time":
        return None
    if value_type is logical.ProtobufTimestamp or (
        issubclass(value_type, logical.Ticks) and dtype == "str"
    ):
        return lambda _: InvalidValue(
            f"expected {dtype}, got a timestamp", "Declare the column as datetime."
        )
    if value_type is logical.LocalText:
        return str
    return int if issubclass(value_type, logical.Ticks | logical.Span) else None


def _to_list(value: Any) -> Any:
    if not isinstance(value, list):
        raise TypeError(value)
    return _UNAVAILABLE_VALUE if value == _PLACEHOLDER_NUMBERS else value


def _to_map(value: Any) -> dict[str, Any]:
    if isinstance(value, list):  # Kafka Connect writes some maps as lists of entries
        value = dict((e["key"], e["value"]) if isinstance(e, dict) else _to_list(e) for e in value)
    if not isinstance(value, dict):
        raise TypeError(value)
    return {str(key).encode().decode(): item for key, item in value.items()}  # no lone surrogates


def _unwrap_record(value: Row) -> Any:
    if value.keys() != {"scale", "value"}:
        return extended_json.unwrap(value)
    if isinstance(value["value"], bytes):  # Debezium's NUMERIC without a declared scale
        return decode_scaled_decimal(value["value"], value["scale"])
    return InvalidValue(f"{value!r} may be a base64-encoded decimal", _DECIMAL_HINT)


def _decimal_to_int(number: Decimal) -> int:
    if not -(2**63) <= number < 2**63 or number != int(number):
        raise ValueError(number)
    return int(number)


def _to_exact_int(number: float) -> int | None:
    if abs(number) >= 2**53:  # it may have been rounded
        raise ValueError(number)
    return None if isnan(number) else _decimal_to_int(Decimal(number))


def _to_iso_string(ticks: logical.Ticks) -> str:
    seconds, nanos = divmod(ticks * ticks.nanos, 10**9)
    timestamp = datetime(1970, 1, 1) + timedelta(seconds=seconds)  # noqa: DTZ001  the Z follows
    fraction = f".{nanos:09}".removesuffix("000").removesuffix("000") if nanos else ""
    return f"{timestamp.isoformat()}{fraction}Z"


_CONVERTERS_BY_TARGET: Mapping[tuple[type, DType], Callable[[Any], Any]] = {
    (bytes, "str"): lambda data: b64encode(data).decode(),
    (int, "bool"): {0: False, 1: True}.__getitem__,  # MySQL's BOOLEAN
    (float, "int"): _to_exact_int,
    (Decimal, "float"): float,
    (Decimal, "int"): _decimal_to_int,
    (logical.Days, "str"): _to_iso_string,
    (logical.SecondsText, "float"): lambda text: float(text.removesuffix("s")),
    (logical.Long, "float"): float,
    (logical.Long, "str"): str,
    (logical.ProtobufTimestamp, "str"): _to_iso_string,
}
_DEFAULT_CONVERTERS: Mapping[type, Callable[[Any], Any]] = {
    dict: _unwrap_record,
    time: str,
    Decimal: str,
    UUID: str,
    logical.Composite: lambda record: record.value,
    logical.Long: int,
    logical.SecondsText: str,
    logical.UuidText: lambda text: UUID(text) if _UUID_PATTERN.fullmatch(text) else str(text),
}
