"""Decodes messages of Protobuf with the descriptors that a schema registry has."""

from __future__ import annotations

import base64
from collections.abc import Callable, Mapping
from importlib import import_module
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from google.protobuf.message import DecodeError

from tondo.features.errors import BadInput

_Ask = Callable[[str], Mapping[str, Any]]
_AS_BYTES = "?format=serialized"


def decoder(number: int, found: Mapping[str, Any], ask: _Ask) -> Callable[[bytes], Any]:
    """A function that returns the value of a message with the schema of this number."""
    pool = descriptor_pool.DescriptorPool()
    _add_known(pool)
    _add_references(pool, found, ask)
    schema = ask(f"schemas/ids/{number}{_AS_BYTES}")["schema"]
    file = _added(pool, f"{number}.proto", schema)
    kinds: dict[tuple[int, ...], Any] = {}

    def decode(message: bytes) -> Any:
        path, start = _path(message)
        if path not in kinds:
            kinds[path] = message_factory.GetMessageClass(_descriptor(file, path))
        try:
            value = kinds[path].FromString(message[start:])
        except DecodeError as error:
            raise BadInput(f"it does not match its schema: {error}") from error
        return json_format.MessageToDict(
            value, preserving_proto_field_name=True, always_print_fields_with_no_presence=True
        )

    return decode


def _add_known(pool: descriptor_pool.DescriptorPool) -> None:
    """Adds the types that come with Protobuf, such as Timestamp."""
    for name in ("any", "duration", "empty", "field_mask", "struct", "timestamp", "wrappers"):
        module = import_module(f"google.protobuf.{name}_pb2")
        pool.AddSerializedFile(module.DESCRIPTOR.serialized_pb)


def _add_references(
    pool: descriptor_pool.DescriptorPool, found: Mapping[str, Any], ask: _Ask
) -> None:
    for each in found.get("references", ()):
        place = f"subjects/{each['subject']}/versions/{each['version']}"
        _add_references(pool, ask(place), ask)
        _added(pool, each["name"], ask(f"{place}{_AS_BYTES}")["schema"])


def _added(pool: descriptor_pool.DescriptorPool, name: str, schema: str) -> Any:
    file = descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(schema))
    file.name = name
    pool.AddSerializedFile(file.SerializeToString())
    return pool.FindFileByName(name)


def _path(message: bytes) -> tuple[tuple[int, ...], int]:
    """Which message of the file it is, from the outermost on, and where its content begins."""
    count, at = _number(message, 0)
    path = []
    for _ in range(count):
        place, at = _number(message, at)
        path.append(place)
    return tuple(path) or (0,), at


def _number(message: bytes, at: int) -> tuple[int, int]:
    """A zigzag-encoded number, and the place after it."""
    value = shift = 0
    while True:
        if at >= len(message):
            raise BadInput("it ends before its content")
        value |= (message[at] & 0x7F) << shift
        shift, at = shift + 7, at + 1
        if message[at - 1] < 0x80:
            return (value >> 1) ^ -(value & 1), at


def _descriptor(file: Any, path: tuple[int, ...]) -> Any:
    first, *rest = path
    found = list(file.message_types_by_name.values())[first]
    for place in rest:
        found = found.nested_types[place]
    return found
