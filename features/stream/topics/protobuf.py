"""Decodes Protobuf with the descriptors from a schema registry."""

from __future__ import annotations

import re
from base64 import b64decode
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import cache
from importlib import import_module
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import DecodeError

from tondo.features.errors import BadInput
from tondo.features.stream.topics.logical import DecodedMessage, Encoding, MessageParser
from tondo.features.stream.topics.protobuf_values import ValueReader, message_reader

_ROOT_FILE_NAME = "<message>"
_ENCODING = Encoding("Set time.precision.mode=connect.")
"""Confluent's converter drops the names of Debezium's time types, but keeps Kafka Connect's."""


def protobuf_parser(text: str, references: Mapping[str, str]) -> MessageParser:
    """Builds a message parser from a base64-encoded Protobuf descriptor.

    ``references`` maps import paths to their base64-encoded descriptors.
    """
    pool = descriptor_pool.DescriptorPool()
    file = _add_proto_file(pool, _ROOT_FILE_NAME, {**references, _ROOT_FILE_NAME: text}, set())

    @cache
    def resolve_type(indexes: tuple[int, ...]) -> tuple[Any, ValueReader]:
        name = file.message_type[indexes[0]].name
        descriptor = pool.FindFileByName(_ROOT_FILE_NAME).message_types_by_name[name]
        for index in indexes[1:]:
            descriptor = descriptor.nested_types[index]
        return message_factory.GetMessageClass(descriptor), message_reader(descriptor)

    def parse(payload: bytes) -> DecodedMessage:
        try:
            indexes, start = _read_message_indexes(payload)
            message_class, read = resolve_type(indexes)
            return read(message_class.FromString(payload[start:])), _ENCODING
        except (DecodeError, IndexError) as error:
            raise BadInput(f"the payload does not match its schema: {error}") from error

    return parse


def _add_proto_file(
    pool: Any, path: str, descriptors: Mapping[str, str], visited_paths: set[str]
) -> Any:
    """Adds a .proto file and its imports to the pool, and returns the file's descriptor."""
    visited_paths.add(path)
    data = b64decode(descriptors[path]) if path in descriptors else _load_builtin_descriptor(path)
    file = descriptor_pb2.FileDescriptorProto.FromString(data)
    file.name = path
    for dependency in file.dependency:
        if dependency not in visited_paths:
            _add_proto_file(pool, dependency, descriptors, visited_paths)
    if file.syntax == "proto3":
        _drop_defaults(file.message_type)
    pool.AddSerializedFile(file.SerializeToString())
    return file


def _load_builtin_descriptor(path: str) -> Any:
    """Returns the serialized descriptor of a well-known .proto file, or raises KeyError."""
    if path.startswith("confluent/"):
        import_module("confluent_kafka.schema_registry.protobuf")
    elif re.fullmatch(r"google/(protobuf|type)/\w+\.proto", path):
        with suppress(ModuleNotFoundError):
            import_module(f"{path.removesuffix('.proto').replace('/', '.')}_pb2")
    return descriptor_pool.Default().FindFileByName(path).serialized_pb


def _drop_defaults(messages: Iterable[Any]) -> None:
    """Removes the default values that Confluent's converter declares and proto3 forbids."""
    for message in messages:
        for field in message.field:
            field.ClearField("default_value")
        _drop_defaults(message.nested_type)


def _read_message_indexes(payload: bytes) -> tuple[tuple[int, ...], int]:
    """Returns the message type's index path, outermost first, and the content's start position."""
    count, position = _read_varint(payload, 0)
    indexes = []
    for _ in range(count):
        index, position = _read_varint(payload, position)
        indexes.append(index)
    return tuple(indexes) or (0,), position


def _read_varint(payload: bytes, position: int) -> tuple[int, int]:
    """Decodes a non-negative zigzag varint and returns (value, next position)."""
    value = 0
    for size, byte in enumerate(payload[position : position + 5]):
        value |= (byte & 0x7F) << 7 * size
        if byte < 0x80 and not value & 1:
            return value >> 1, position + size + 1
    raise IndexError("invalid message index")
