"""Writes messages with Confluent's serializers, and converts them as a feed does."""

from __future__ import annotations

import json
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from importlib import import_module
from typing import Any

from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from tondo.features import Source
from tondo.features.stream.topics.conversion import MessageConverter
from tondo.features.stream.topics.decoding import KafkaMessage, decoder
from tondo.features.stream.topics.registry import Registry

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def micros(time: datetime) -> int:
    """µs since 1970; for a local time, on its own clock."""
    return (time.replace(tzinfo=time.tzinfo or UTC) - EPOCH) // timedelta(microseconds=1)


def conversion(schema: Mapping[str, Any], url: str = "", **options: Any) -> MessageConverter:
    """Converts for a source with these columns. The first one is the event time."""
    source = Source(
        "orders", table="lake.orders", stream="kafka://b/orders", event_time=next(iter(schema)),
        schema=schema, **options,
    )  # fmt: skip
    return MessageConverter(source, decoder(Registry(url, None, 5.0) if url else None))


def message(value: Any, key: bytes = b"k") -> KafkaMessage:
    """A message with these bytes, or with this value as JSON."""
    data = value if isinstance(value, bytes | None) else json.dumps(value).encode()
    return KafkaMessage(0, 0, 7_000, False, key, data)


def serialized(serializer: Any, value: Any) -> KafkaMessage:
    """The message that a serializer writes, with its headers."""
    headers: list[Any] = []
    data = serializer(value, SerializationContext("orders", MessageField.VALUE, headers))
    return message(data)._replace(headers=headers)


def avro_record(name: str, /, **fields: Any) -> dict[str, Any]:
    """The Avro schema of a record."""
    parts = [{"name": field, "type": kind} for field, kind in fields.items()]
    return {"type": "record", "name": name, "fields": parts}


def protobuf_class(full_name: str, /, **fields: str) -> Any:
    """A proto3 message class in its own file in a folder. Fields are like "repeated int64"."""
    import_module("confluent_kafka.schema_registry.protobuf")  # loads the built-in types
    pool, (package, name) = descriptor_pool.Default(), full_name.split(".")
    file = descriptor_pb2.FileDescriptorProto(
        name=f"{package}/{name}.proto", package=package, syntax="proto3"
    )
    file.message_type.add(name=f"Before{name}")
    record = file.message_type.add(name=name)
    for number, (column, declaration) in enumerate(fields.items(), 1):
        label, _, kind = declaration.rpartition(" ")
        field = record.field.add(name=column, number=number)
        field.label = field.LABEL_REPEATED if label == "repeated" else field.LABEL_OPTIONAL
        if label == "optional":
            field.proto3_optional, field.oneof_index = True, len(record.oneof_decl)
            record.oneof_decl.add(name=f"_{column}")
        if "." in kind:
            field.type, field.type_name = field.TYPE_MESSAGE, f".{kind}"
            if (path := pool.FindMessageTypeByName(kind).file.name) not in file.dependency:
                file.dependency.append(path)
        else:
            field.type = getattr(field, f"TYPE_{kind.upper()}")
    pool.AddSerializedFile(file.SerializeToString())
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(full_name))
