"""Decodes messages: JSON, and what producers write with a schema registry."""

from __future__ import annotations

import base64
from collections.abc import Callable, Mapping
from datetime import date, time
from decimal import Decimal
from io import BytesIO
from typing import Any
from uuid import UUID

import httpx
import orjson

from tondo.features.errors import BadInput, Unavailable
from tondo.features.reading.json_text import parse_json

Decode = Callable[[bytes], Any]
_WITH_SCHEMA, _HEAD = b"\0", 5
_IN_JSON = frozenset({bool, float, int, str, type(None)})
_AS_NUMBERS = frozenset(
    f"{prefix}timestamp-{unit}" for prefix in ("", "local-") for unit in ("millis", "micros")
)
"""Logical types of Avro that are numbers, which the columns' types then make times of."""


class Registry:
    """Knows the schemas of messages by their ids, which never change.

    ``credentials`` are a user and a password, if the registry wants some.
    """

    def __init__(self, url: str, credentials: tuple[str, str] | None, timeout_s: float) -> None:
        self._url = url
        self._client = httpx.Client(base_url=url, auth=credentials, timeout=timeout_s)
        self._decoders: dict[int, Decode] = {}

    def decode(self, message: bytes) -> Any:
        """The value of a message that begins with the id of its schema.

        Raises BadInput if it does not match the schema, Unavailable if that cannot be had.
        """
        number = int.from_bytes(message[1:_HEAD], "big")
        if number not in self._decoders:
            self._decoders[number] = self._decoder(number)
        return self._decoders[number](message[_HEAD:])

    def _decoder(self, number: int) -> Decode:
        found = self._asked(f"schemas/ids/{number}")
        kind = found.get("schemaType", "AVRO")
        if kind == "JSON":
            return parse_json
        if kind == "AVRO":
            return _avro(orjson.loads(found["schema"]), self._named(found))
        from tondo.features.stream.topics.protobuf import decoder

        return decoder(number, found, self._asked)

    def _named(self, found: Mapping[str, Any]) -> dict[str, Any]:
        """The schemas that another one refers to, and those that these refer to."""
        known: dict[str, Any] = {}
        for each in found.get("references", ()):
            other = self._asked(f"subjects/{each['subject']}/versions/{each['version']}")
            known |= self._named(other)
            _parsed(orjson.loads(other["schema"]), known)
        return known

    def _asked(self, path: str) -> Mapping[str, Any]:
        try:
            answer = self._client.get(path)
            answer.raise_for_status()
            found: Mapping[str, Any] = answer.json()
        except (httpx.HTTPError, ValueError) as error:
            raise Unavailable(
                f"the schema registry at {self._url} does not have {path}: {error}",
                "Check stream.registry_url.",
            ) from error
        return found


def decoder(registry: Registry | None) -> Decode:
    """A function that returns the value of a message. It raises what ``Registry.decode`` does."""

    def decode(message: bytes) -> Any:
        if message[:1] != _WITH_SCHEMA:
            return parse_json(message)
        if registry is None:
            raise Unavailable(
                "the messages are written with a schema registry, and none is known",
                "Set stream.registry_url.",
            )
        return registry.decode(message)

    return decode


def _avro(schema: Any, known: dict[str, Any]) -> Decode:
    from fastavro import schemaless_reader

    parsed = _parsed(schema, known)

    def decode(message: bytes) -> Any:
        try:
            return _plain(schemaless_reader(BytesIO(message), parsed, None))
        except (EOFError, IndexError, ValueError, TypeError) as error:
            raise BadInput(f"it does not match its schema: {error}") from error

    return decode


def _parsed(schema: Any, known: dict[str, Any]) -> Any:
    from fastavro import parse_schema

    return parse_schema(_with_numbers(schema), known)


def _with_numbers(schema: Any) -> Any:
    if isinstance(schema, list):
        return [_with_numbers(part) for part in schema]
    if not isinstance(schema, dict):
        return schema
    is_time = schema.get("logicalType") in _AS_NUMBERS
    return {
        name: _with_numbers(part)
        for name, part in schema.items()
        if not (is_time and name == "logicalType")
    }


def _plain(value: Any) -> Any:
    """The value as JSON has it."""
    if isinstance(value, dict):
        return {name: v if type(v) in _IN_JSON else _plain(v) for name, v in value.items()}
    if isinstance(value, list):
        return [_plain(part) for part in value]
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    if isinstance(value, date):
        return f"{value.isoformat()}T00:00:00Z"
    return str(value) if isinstance(value, Decimal | UUID | time) else value
