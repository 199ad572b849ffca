"""Messages are decoded by their schema, and those that do not fit say why."""

from __future__ import annotations

import json
from collections.abc import Iterator
from datetime import datetime
from decimal import Decimal
from typing import Any

import pytest
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer

from tests.servers.schema_registry import SchemaRegistry
from tests.support.features.topic_messages import (
    avro_record,
    conversion,
    message,
    protobuf_class,
    serialized,
)
from tondo.features.errors import Unavailable
from tondo.features.stream.classifier import PROBLEM_FIELD

AT, HOUR = 1_735_689_600_000, 3_600_000_000
SCHEMA = {"at": datetime, "id": int}
GOOD, ROW = {"id": 1, "at": AT}, {"id": 1, "at": AT * 1_000}
MILLIS = {"type": "long", "logicalType": "timestamp-millis"}


@pytest.fixture
def registry() -> Iterator[SchemaRegistry]:
    """An empty registry."""
    server = SchemaRegistry()
    server.start()
    yield server
    server.kill()


@pytest.fixture
def client(registry: SchemaRegistry) -> SchemaRegistryClient:
    """A producer's client of the registry."""
    return SchemaRegistryClient({"url": registry.url})


@pytest.mark.parametrize(
    ("value", "reason", "kept"),
    [
        (b"nonsense", "cannot be read", {}),
        (b"", "cannot be read", {}),
        ([1], "must be an object", {}),
        (b"\0\0\0\0\7", "stream.registry_url", {}),
        ({"id": "x", "at": AT}, "column 'id': 'x' is not int. Write", {"at": AT * 1_000}),
        ({"id": 1, "at": "2025-01-01 10:00"}, 'times="Europe/Berlin", or', {"id": 1}),
        ({"id": "0xFFFFFFFFFFFFFFFF", "at": AT}, "is not int", {"at": AT * 1_000}),
        ({"id": 1}, "no at", {"id": 1}),
        ({"id": 1, "at": 253_402_214_400_000}, "times=", {"id": 1}),
    ],
)
def test_a_misfit_has_its_reason_and_readable_values(value: Any, reason: str, kept: Any) -> None:
    """Its neighbours and tombstones are not affected."""
    values = (value, GOOD, None, {"schema": None, "payload": None})
    (misfit,), *others = conversion(SCHEMA)(list(map(message, values)))
    assert reason in misfit.pop(PROBLEM_FIELD)
    assert (misfit, others) == (kept, [[ROW], [], []])


def test_kafka_columns_ignore_the_unit_of_the_source() -> None:
    """They are for topics without a time of their own."""
    convert = conversion({"kafka.time": datetime, "kafka.key": str} | SCHEMA, times="ms")
    assert convert([message(GOOD)]) == [[{"kafka.time": 7_000, "kafka.key": "k"} | ROW]]


def test_unknown_schemas_are_misfits_until_registered(
    registry: SchemaRegistry, client: Any
) -> None:
    """A stray message must not block its partition."""
    convert = conversion(SCHEMA, registry.url)
    strays = [message(data) for data in (b"\0\0\0\0\1\2\2", b"\0", b"\0" + b"\xff" * 5, b"\1" * 20)]
    assert all(PROBLEM_FIELD in row for (row,) in convert(strays))
    client.register_schema("o", Schema(json.dumps(avro_record("O", id="int", at=MILLIS)), "AVRO"))
    assert convert(strays[:1]) == [[{"id": 1, "at": 1_000}]]
    assert "trailing bytes" in convert([message(b"\0\0\0\0\1\2\2\2")])[0][0][PROBLEM_FIELD]


@pytest.mark.parametrize("status", [200, 401, 403, 404, 429, 500, 503])
def test_registry_errors_are_not_blamed_on_messages(registry: SchemaRegistry, status: int) -> None:
    """With 200 and 404, the server is not a registry."""
    registry.fail_with(status)
    with pytest.raises(Unavailable, match="registry_user" if status in (401, 403) else "_url"):
        conversion(SCHEMA, registry.url)([message(b"\0\0\0\0\1")])


def test_avro_may_be_a_union_of_references(registry: SchemaRegistry, client: Any) -> None:
    """Each branch has its own unit."""
    for name, at in (("A", MILLIS), ("B", {"type": "long", "logicalType": "timestamp-nanos"})):
        schema = Schema(json.dumps(avro_record(name, id="int", at=at)), "AVRO")
        client.register_schema(f"shop/{name}", schema)
    references = [SchemaReference(name, f"shop/{name}", 1) for name in "AB"]
    client.register_schema("o", Schema('["A", "B"]', "AVRO", references))
    messages = [message(b"\0\0\0\0\3" + branch + b"\2\1") for branch in (b"\0", b"\2")]
    assert [row["at"] for (row,) in conversion(SCHEMA, registry.url)(messages)] == [-1_000, -1]


def test_avro_times_can_be_numbers_or_text(registry: SchemaRegistry, client: Any) -> None:
    """Without a zone, dates are in UTC. An invalid value that is not read does no harm."""
    day = {"type": "int", "logicalType": "date"}
    schema = avro_record("O", at=day, number=MILLIS, text=day, unread=day, data="bytes")
    value = {"at": 1, "number": 5, "text": 1, "unread": 2**31 - 1, "data": b"\xff"}
    convert = conversion({"at": datetime, "number": int, "text": str, "data": str}, registry.url)
    assert convert([serialized(AvroSerializer(client, json.dumps(schema)), value)]) == [
        [{"at": 24 * HOUR, "number": 5, "text": "1970-01-02T00:00:00Z", "data": "/w=="}]
    ]


def test_keys_are_decoded_or_refused(registry: SchemaRegistry, client: Any) -> None:
    """Two keys never become the same text."""
    convert = conversion({"kafka.time": datetime, "kafka.key": str}, registry.url)
    decimal = {"type": "bytes", "logicalType": "decimal", "precision": 3}
    for schema, key, text in (
        ("string", "ü", "ü"),
        (avro_record("Data", id="bytes"), {"id": b"abc"}, "YWJj"),
        (avro_record("Number", id=decimal), {"id": Decimal(100)}, "100"),
        (avro_record("One", id="long"), {"id": 200}, "200"),
        (avro_record("Two", a="int", b="int"), {"a": 1, "b": 2}, '{"a":1,"b":2}'),
    ):
        data = serialized(AvroSerializer(client, json.dumps(schema)), key).value
        assert convert([message({}, data)])[0][0]["kafka.key"] == text
    # A UUID that is none, which fastavro refuses to write.
    uuid = json.dumps({"type": "string", "logicalType": "uuid"})
    header = serialized(AvroSerializer(client, uuid), "0" * 32).value[:5]
    assert convert([message({}, header + b"\x08none")])[0][0]["kafka.key"] == "none"
    envelope = b'{"schema":{"type":"struct"},"payload":{"id":1}}'
    assert convert([message({}, envelope)])[0][0]["kafka.key"] == "1"
    assert convert([message({}, b"")])[0][0]["kafka.key"] is None
    for data in (b"\xc8", (200).to_bytes(8, "big")):
        assert "must be UTF-8" in convert([message({}, data)])[0][0][PROBLEM_FIELD]


def test_json_schema_references_keep_units(registry: SchemaRegistry, client: Any) -> None:
    """A schema may contain itself."""
    definitions = {
        "time": {"type": "integer", "title": "org.apache.kafka.connect.data.Timestamp"},
        "row": {
            "properties": {
                "at": {"allOf": [{"$ref": "#/definitions/time"}]},
                "parent": {"$ref": "#/definitions/row"},
            }
        },
    }
    schema = {"title": "O", "$ref": "#/definitions/row", "definitions": definitions}
    written = serialized(JSONSerializer(json.dumps(schema), client), {"at": 864_000_000})
    assert conversion({"at": datetime}, registry.url)([written]) == [[{"at": 240 * HOUR}]]


def test_a_protobuf_value_of_another_type_is_not_zero(registry: SchemaRegistry, client) -> None:
    """The producer wrote a float where the schema has a double."""
    kind = protobuf_class("decoding.Mismatch", x="double")
    data = serialized(ProtobufSerializer(kind, client), kind()).value + bytes.fromhex("0d00002040")
    ((row,),) = conversion({"kafka.time": datetime, "x": float}, registry.url)([message(data)])
    assert "does not match its schema" in row[PROBLEM_FIELD]


@pytest.mark.parametrize("number", [864_000_000, 864_000_000.0, "864000000"])
def test_a_declared_unit_holds_however_the_number_is_written(number) -> None:
    """By its size, it would be seconds."""
    field = {"field": "at", "name": "org.apache.kafka.connect.data.Timestamp"}
    value = {"schema": {"type": "struct", "fields": [field]}, "payload": {"at": number}}
    assert conversion({"at": datetime})([message(value)]) == [[{"at": 240 * HOUR}]]


@pytest.mark.parametrize(("unit", "factor"), [("s", 1), ("ms", 1e3), ("us", 1e6), ("ns", 1e9)])
def test_times_may_be_floats_in_any_unit(unit, factor) -> None:
    """Python's producers send time.time() * 1000."""
    for times in (None, unit):
        rows = conversion({"at": datetime}, times=times)(
            [message({"at": 1719835200.0625 * factor})]
        )
        assert rows == [[{"at": 1_719_835_200_062_500}]]


def test_avro_types_in_bytes(registry: SchemaRegistry, client: Any) -> None:
    """A decimal keeps digits beyond its declared precision."""
    schema = avro_record(
        "O", at=MILLIS, a={"type": "bytes", "logicalType": "decimal", "precision": 2, "scale": 2},
        b={"type": "bytes", "logicalType": "big-decimal"},
        c={"type": "fixed", "name": "Id", "size": 16, "logicalType": "uuid"},
    )  # fmt: skip
    client.register_schema("o", Schema(json.dumps(schema), "AVRO"))
    data = bytes.fromhex("0000000001 02 043039 0804303902") + bytes(16)
    convert = conversion({"at": datetime, "a": float, "b": float, "c": str}, registry.url)
    ((row,),) = convert([message(data)])
    assert [row[name] for name in "abc"] == [123.45, 1234.5, "00000000-0000-0000-0000-000000000000"]


def test_protobuf_types_are_read_whole_or_by_field(registry: SchemaRegistry, client: Any) -> None:
    """Timestamps and 64-bit integers can be text, too."""
    kind = protobuf_class(
        "decoding.Known", id="uint64", at="google.protobuf.Timestamp", price="google.type.Money",
        count="google.protobuf.Int64Value", share="float", wait="google.protobuf.Duration",
    )  # fmt: skip
    value = kind(
        id=2**64 - 1, at={"nanos": 10**8}, price={"units": -1, "nanos": -5 * 10**8},
        count={"value": 0}, share=0.1, wait={"seconds": 3},
    )  # fmt: skip
    expected = {
        "id": str(2**64 - 1), "at": "1970-01-01T00:00:00.100Z", "price": -1.5, "price.units": -1,
        "count": 0, "share": 0.1, "wait": "3s",
    }  # fmt: skip
    schema = {"kafka.time": datetime} | {name: type(v) for name, v in expected.items()}
    rows = conversion(schema, registry.url)([serialized(ProtobufSerializer(kind, client), value)])
    assert rows == [[{"kafka.time": 7_000} | expected]]


@pytest.mark.parametrize("label", ["", "optional"])
def test_debezium_in_protobuf(registry: SchemaRegistry, client: Any, label: str) -> None:
    """The row's type is imported from a folder. A zero is refused if it may stand for NULL."""
    row = f"changes{label}.Value"
    protobuf_class(row, id=f"{label} int32", at="google.protobuf.Timestamp", day="int32")
    kind = protobuf_class(
        f"changes{label}.Envelope", before=row, after=row, source="google.protobuf.Empty",
        op="string", ts_ms=f"{label} int64",
    )  # fmt: skip
    image = {"id": 1, "at": {"seconds": AT // 1_000}, "day": 20_000}
    changes = kind(op="c", after=image), kind(op="d", before=image), kind(op="c", after=image)
    changes[2].after.id = 0
    messages = [serialized(ProtobufSerializer(kind, client), change) for change in changes]
    convert = conversion(SCHEMA | {"was": bool}, registry.url, before_image="was", times="CET")
    *rows, (zero,) = convert(messages)
    assert rows == [[{"id": 1, "at": AT * 1_000 - HOUR, "was": was}] for was in (False, True)]
    assert zero["id"] == 0 if label else "optional.for.nullables" in zero[PROBLEM_FIELD]
    ((day,),) = conversion({"day": datetime}, registry.url)(messages[:1])
    assert "time.precision.mode" in day[PROBLEM_FIELD]


def test_debezium_in_avro(registry: SchemaRegistry, client: Any) -> None:
    """The new row refers to the type of the old one by name."""
    at = {"type": "long", "connect.name": "io.debezium.time.MicroTimestamp"}
    row = avro_record("Value", at=at, x=avro_record("Number", scale="int", value="bytes"))
    schema = avro_record("Envelope", before=["null", row], after=["null", "Value"], op="string")
    change = {"op": "c", "before": None, "after": {"at": 5, "x": {"scale": 1, "value": b"\xff"}}}
    convert = conversion({"at": datetime, "x": float}, registry.url, times="CET")
    rows = convert([serialized(AvroSerializer(client, json.dumps(schema)), change)])
    assert rows == [[{"at": 5 - HOUR, "x": -0.1}]]


def test_json_schema_of_kafka_connect(registry: SchemaRegistry, client: Any) -> None:
    """Its titles name the logical types."""
    day = {"type": "integer", "title": "io.debezium.time.Date", "connect.type": "int32"}
    at = {"connect.index": 0, "oneOf": [{"type": "null"}, day]}
    write = JSONSerializer(json.dumps({"title": "O", "properties": {"at": at}}), client)
    rows = conversion({"at": datetime}, registry.url)([serialized(write, {"at": -1})])
    assert rows == [[{"at": -24 * HOUR}]]
