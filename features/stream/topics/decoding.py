"""Decodes Kafka messages using the schema id in their prefix or headers."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple
from uuid import UUID

from tondo.features.errors import BadInput, Unavailable
from tondo.features.stream.topics.connect import json_schema_parser, parse_message
from tondo.features.stream.topics.logical import (
    DecodedMessage,
    MessageParser,
)
from tondo.features.stream.topics.registry import RegisteredSchema, Registry
from tondo.features.system.extras import module_install_hint

Headers = Sequence[tuple[str, bytes | None]]
_ID_MAGIC_BYTE, _GUID_MAGIC_BYTE = b"\0", b"\1"
_PREFIX_SIZES = {_ID_MAGIC_BYTE: 5, _GUID_MAGIC_BYTE: 17}


class Decode:
    """Decodes keys and values. Each schema is fetched and compiled once."""

    def __init__(self, registry: Registry | None) -> None:
        self._registry = registry
        self._parsers: dict[bytes, MessageParser] = {}
        self._failures: dict[bytes, BadInput] = {}

    def parse(self, data: bytes, headers: Headers, part: str = "value") -> DecodedMessage:
        """Decodes the "value" or the "key" of a message.

        Raises Unavailable for a retryable failure. Any other error means the message is invalid.
        """
        header = dict(headers).get(f"__{part}_schema_id") if headers else None
        if header and (self._registry or not data.lstrip().startswith(b"{")):
            data = header + data  # the header has what would otherwise be the prefix
        size = _PREFIX_SIZES.get(data[:1])
        if size is None:
            return parse_message(data)
        prefix = data[:size]
        return (self._parsers.get(prefix) or self._load(prefix))(data[size:])

    def clear_cached_failures(self) -> None:
        """Clears cached schema failures, so that the lookups are retried."""
        self._failures.clear()

    def _load(self, prefix: bytes) -> MessageParser:
        if self._registry is None:
            raise BadInput(
                "the payload appears to use a schema registry, but none is configured",
                "Set stream.registry_url.",
            )
        if failure := self._failures.get(prefix):
            raise BadInput(failure.what, failure.hint)
        try:
            self._parsers[prefix] = _compile_parser(self._registry.schema(_schema_id(prefix)))
        except BadInput as error:
            self._failures[prefix] = error
            raise
        return self._parsers[prefix]


def decoder(registry: Registry | None) -> Decode:
    """Creates a decoder for JSON. With a registry, it also reads Avro, JSON Schema and Protobuf."""
    return Decode(registry)


def _schema_id(prefix: bytes) -> int | UUID:
    if len(prefix) < _PREFIX_SIZES[prefix[:1]]:
        raise BadInput("the payload is not JSON and is too short to have a schema id")
    if prefix[:1] == _GUID_MAGIC_BYTE:
        return UUID(bytes=prefix[1:])
    if (schema_id := int.from_bytes(prefix[1:], "big", signed=True)) < 0:
        raise BadInput("the payload is not JSON and has no valid schema id")
    return schema_id


def _compile_parser(schema: RegisteredSchema) -> MessageParser:
    try:
        if schema.kind == "JSON":
            return json_schema_parser(schema.text)
        if schema.kind == "AVRO":
            from tondo.features.stream.topics.avro import avro_parser

            return avro_parser(schema.text, schema.references.values())
        from tondo.features.stream.topics.protobuf import protobuf_parser

        return protobuf_parser(schema.text, schema.references)
    except ImportError as error:
        raise Unavailable(str(error), module_install_hint("confluent_kafka")) from error
    except Exception as error:  # each library has its own errors
        raise BadInput(f"the {schema.kind} schema is not supported: {error}") from error


class KafkaMessage(NamedTuple):
    """A Kafka message with its position and its timestamp in µs.

    ``is_appended`` is true if the broker set the timestamp, and false if the producer did.
    """

    partition: int
    offset: int
    time: int
    is_appended: bool
    key: bytes
    value: bytes | None
    headers: Headers = ()
