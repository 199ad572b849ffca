"""Encodes synthetic payments as JSON or Avro topic messages."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from importlib.util import find_spec
from io import BytesIO
from typing import Any
from uuid import UUID

import orjson

from tondo.examples.bench.synthetic_payments import Rows
from tondo.features.stream.topics.decoding import KafkaMessage
from tondo.features.stream.topics.feed import FeedReader
from tondo.features.stream.topics.registry import RegisteredSchema, Registry

RowEncoder = Callable[[dict[str, Any]], bytes]
_TIMESTAMP_TYPE = {"type": "long", "logicalType": "timestamp-micros"}
_FIELD_TYPES = {"card": "string", "amount": "double", "at": _TIMESTAMP_TYPE}
_FIELDS = [{"name": name, "type": kind} for name, kind in _FIELD_TYPES.items()]
_SCHEMA = {"type": "record", "name": "Tap", "fields": _FIELDS}
_SCHEMA_ID_HEADER = b"\0\0\0\0\1"


def encoders() -> dict[str, RowEncoder]:
    """Returns payment encoders by format. Avro requires the ``kafka`` extra."""
    if find_spec("fastavro") is None:
        return {"json": orjson.dumps}
    from fastavro import parse_schema, schemaless_writer

    schema = parse_schema(_SCHEMA)

    def encode_avro(row: dict[str, Any]) -> bytes:
        schemaless_writer(buffer := BytesIO(), schema, row)
        return _SCHEMA_ID_HEADER + buffer.getvalue()

    return {"json": orjson.dumps, "avro": encode_avro}


class PaymentsRegistry(Registry):
    """A stub schema registry that always returns the payments schema."""

    def __init__(self) -> None:
        super().__init__("", None, 0)

    def schema(self, schema_id: int | UUID) -> RegisteredSchema:
        return RegisteredSchema("AVRO", orjson.dumps(_SCHEMA).decode(), {})


class MemoryTopicReader(FeedReader):
    """An in-memory topic reader that starts after the topic's history."""

    def __init__(self, rows: Rows, encode: RowEncoder) -> None:
        self.rest = [encode({name: row[name] for name in _FIELD_TYPES}) for row in reversed(rows)]
        self._offset = 0

    def describe(self) -> tuple[str, int]:
        return "payments", 1

    def ends(self, partition: int) -> tuple[int, int]:
        return 0, self._offset + len(self.rest)

    def go_to(self, positions: Mapping[int, int]) -> None:
        """Does nothing: this reader cannot seek."""

    def read(self, limit: int, seconds: float) -> Sequence[KafkaMessage]:
        start, self._offset = self._offset, self._offset + min(limit, len(self.rest))
        return [
            KafkaMessage(0, n, 0, False, b"", self.rest.pop()) for n in range(start, self._offset)
        ]

    def is_at_end(self) -> bool:
        return True

    def show(self, positions: Mapping[int, int]) -> None:
        """Does nothing: the benchmark reads no metrics."""

    def close(self) -> None:
        """Does nothing: there is no connection to close."""
