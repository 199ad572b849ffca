"""Reads MongoDB's Extended JSON, in which dates, ids and some numbers are objects."""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Callable, Mapping
from decimal import Decimal
from typing import Any
from uuid import UUID

from tondo.features.stream.topics.logical import Millis

_UUID_SUBTYPE = 4


def unwrap(value: Mapping[str, Any]) -> Any:
    """Converts an Extended JSON wrapper, such as ``{"$oid": …}``, to a Python value.

    Raises an error such as KeyError or ValueError if the object is not a supported wrapper.
    """
    if "$binary" in value:
        return _parse_binary(value)
    ((name, payload),) = value.items()
    return _PARSERS_BY_WRAPPER[name](payload)


def _parse_date(value: Any) -> Any:
    if isinstance(value, dict):
        value = unwrap(value)
    return Millis(value) if type(value) is int else value


def _parse_binary(value: Mapping[str, Any]) -> bytes | UUID:
    payload = value["$binary"]
    is_legacy = isinstance(payload, str)
    data = b64decode(payload if is_legacy else payload["base64"], validate=True)
    subtype = value["$type"] if is_legacy else payload["subType"]
    return UUID(bytes=data) if int(subtype, 16) == _UUID_SUBTYPE else data


_PARSERS_BY_WRAPPER: Mapping[str, Callable[[Any], Any]] = {
    "$date": _parse_date,
    "$numberDecimal": Decimal,
    "$numberDouble": float,
    "$numberInt": lambda digits: int(str(digits)),
    "$numberLong": lambda digits: int(str(digits)),
    "$oid": lambda text: text,
    "$timestamp": lambda parts: Millis(int(parts["t"]) * 1_000),
}
