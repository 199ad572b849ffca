"""Generated rows give the same features from a topic, in every format, as from a Parquet file."""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Callable, Iterator
from datetime import UTC, date, datetime
from decimal import Decimal
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from hypothesis import given
from hypothesis import strategies as st

from tests.servers.schema_registry import schema_registry
from tests.support.features.topic_messages import (
    avro_record,
    conversion,
    message,
    micros,
    protobuf_class,
    serialized,
)
from tondo.features import Entity, FeatureView, Source, col, count, last
from tondo.features import sum as total
from tondo.features.offline.ingest import ingest
from tondo.features.offline.memory import MemoryLake
from tondo.features.stream.classifier import PROBLEM_FIELD, EventClassifier
from tondo.features.stream.log import Event
from tondo.features.stream.rows import pack_rows, unpack_row
from tondo.features.stream.topics.decoding import KafkaMessage


class Kind(NamedTuple):
    """A type of column, and its name in each format."""

    declared: Any
    values: st.SearchStrategy[Any]
    arrow: pa.DataType
    avro: Any
    protobuf: str
    connect: dict[str, Any]


def logical(name: str, base: str = "long", **more: int) -> dict[str, Any]:
    """A logical type of Avro."""
    return {"type": base, "logicalType": name, **more}


def debezium(name: str, base: str) -> dict[str, Any]:
    """A time type of Debezium."""
    return {"type": base, "name": f"io.debezium.time.{name}"}


EDGES = ["0001-01-01", "1960-05-06", "1969-12-31T23:59:59.999999", "1970-01-01", "2025-03-30T02:30",
         "2025-10-26T02:30", "9999-12-31T23:59:59.999999"]  # fmt: skip
LOCAL = st.sampled_from(EDGES).map(datetime.fromisoformat) | st.datetimes()
INSTANTS = LOCAL.map(lambda time: time.replace(tzinfo=UTC))
INTS = st.sampled_from([-(2**63), 2**63 - 1, 2**53 + 1]) | st.integers(-(2**63), 2**63 - 1)
TIME, STAMP = pa.timestamp("us", "UTC"), "google.protobuf.Timestamp"
ZONED = debezium("ZonedTimestamp", "string")
INSTANT = Kind(datetime, INSTANTS, TIME, logical("timestamp-micros"), STAMP, ZONED)
KINDS = {
    "at": INSTANT._replace(values=INSTANTS.filter(lambda time: 1 < time.year < 2026)),
    "n": Kind(int, st.just(0), pa.int32(), "int", "int32", {"type": "int32"}),
    "k": Kind(str, st.just("a"), pa.string(), "string", "string", {"type": "string"}),
    "flag": Kind(bool, st.booleans(), pa.bool_(), "boolean", "optional bool", {"type": "boolean"}),
    "whole": Kind(int, INTS, pa.int64(), "long", "optional sint64", {"type": "int64"}),
    "real": Kind(float, st.floats(), pa.float64(), "double", "optional double", {"type": "double"}),
    "text": Kind(str, st.text(), pa.string(), "string", "optional string", {"type": "string"}),
    "id": Kind(
        str, st.uuids().map(str), pa.string(), logical("uuid", "string"), "optional string",
        {"type": "string", "name": "io.debezium.data.Uuid"},
    ),
    "price": Kind(
        float, st.integers(1 - 10**38, 10**38 - 1).map(lambda n: Decimal(f"{n}E-4")),
        pa.decimal128(38, 4), logical("decimal", "bytes", precision=38, scale=4),
        "confluent.type.Decimal",
        {"type": "bytes", "name": "org.apache.kafka.connect.data.Decimal",
         "parameters": {"scale": "4"}},
    ),
    "instant": INSTANT,
    "millis": INSTANT._replace(
        values=INSTANTS.map(lambda time: time.replace(microsecond=time.microsecond // 1000 * 1000)),
        avro=logical("timestamp-millis"),
    ),
    "local": Kind(
        datetime, LOCAL, pa.timestamp("us"), logical("local-timestamp-micros"),
        "google.type.DateTime", debezium("MicroTimestamp", "int64"),
    ),
    "day": Kind(
        datetime, LOCAL.map(datetime.date), pa.date32(), logical("date", "int"),
        "google.type.Date", debezium("Date", "int32"),
    ),
}  # fmt: skip
NULLABLE = KINDS.keys() - {"at", "n", "k"}
KINDS |= {
    f"{name}_list": Kind(
        list[kind.declared], st.lists(kind.values, max_size=2), pa.list_(kind.arrow),
        {"type": "array", "items": kind.avro}, f"repeated {kind.protobuf.split()[-1]}",
        {"type": "array", "items": kind.connect},
    )
    for name, kind in KINDS.items()
    if name in ("flag", "whole", "real", "text", "day", "price")
}  # fmt: skip
SCHEMA = {name: kind.declared for name, kind in KINDS.items()}
ROW = st.fixed_dictionaries(
    {name: k.values | st.none() if name in NULLABLE else k.values for name, k in KINDS.items()}
)
Write = Callable[[dict[str, Any]], KafkaMessage]


def unscaled(number: Decimal) -> bytes:
    """The digits of a decimal, in two's complement."""
    return int(f"{number:f}".replace(".", "")).to_bytes(17, "big", signed=True)


def for_json(value: Any) -> Any:
    """Times and decimals as text."""
    return str(value) if isinstance(value, date | Decimal) else value


def for_connect(value: Any) -> Any:
    """A value as Kafka Connect's JsonConverter writes it."""
    if isinstance(value, datetime):
        return value.isoformat() if value.tzinfo else micros(value)
    if isinstance(value, date):
        return (value - date(1970, 1, 1)).days
    return b64encode(unscaled(value)).decode() if isinstance(value, Decimal) else value


def for_protobuf(value: Any) -> Any:
    """A value as the argument of a message class."""
    if isinstance(value, datetime):
        nanos = {"nanos": value.microsecond * 1_000}
        if value.tzinfo:
            return {"seconds": micros(value) // 10**6, **nanos}
        clock = {"hours": value.hour, "minutes": value.minute, "seconds": value.second}
        return for_protobuf(value.date()) | clock | nanos
    if isinstance(value, date):
        return {"year": value.year, "month": value.month, "day": value.day}
    return {"value": unscaled(value), "scale": 4} if isinstance(value, Decimal) else value


def mapped(convert: Callable[[Any], Any], row: dict[str, Any]) -> dict[str, Any]:
    """The row with each value converted, also inside lists."""
    return {n: [*map(convert, v)] if isinstance(v, list) else convert(v) for n, v in row.items()}


def official_writers(url: str, conf: dict[str, Any]) -> list[Write]:
    """Confluent's serializers for Avro, Protobuf and JSON Schema."""
    client = SchemaRegistryClient({"url": url})
    record = avro_record("Row", **{name: ["null", kind.avro] for name, kind in KINDS.items()})
    row_class = protobuf_class("formats.Row", **{n: kind.protobuf for n, kind in KINDS.items()})
    protobuf = ProtobufSerializer(row_class, client, conf=conf)
    text = JSONSerializer('{"title": "Row"}', client, conf=conf, json_encode=json.dumps)
    return [
        partial(serialized, AvroSerializer(client, json.dumps(record), conf=conf)),
        lambda row: serialized(protobuf, row_class(**mapped(for_protobuf, row))),
        lambda row: serialized(text, mapped(for_json, row)),
    ]


def write_connect(row: dict[str, Any]) -> KafkaMessage:
    """JSON in Kafka Connect's envelope."""
    schema = {"type": "struct", "fields": [{"field": n, **k.connect} for n, k in KINDS.items()]}
    return message({"schema": schema, "payload": mapped(for_connect, row)})


@pytest.fixture(scope="module")
def formats() -> Iterator[tuple[list[Write], dict[str, Any]]]:
    """A writer for each format, and a conversion for each of some time zones."""
    with schema_registry() as url:
        writers = [
            *official_writers(url, {}),
            *official_writers(url, {"schema.id.serializer": header_schema_id_serializer}),
            write_connect,
            lambda row: message(mapped(for_json, row)),
        ]
        zones = ("UTC", "Europe/Berlin", "America/Los_Angeles")
        yield writers, {zone: conversion(SCHEMA, url, times=zone) for zone in zones}


def from_parquet(source: Source, rows: list[dict[str, Any]]) -> pa.Table:
    """The rows after they were written to a file and ingested."""
    lake, schema = MemoryLake(), pa.schema({name: kind.arrow for name, kind in KINDS.items()})
    with TemporaryDirectory() as folder:
        pq.write_table(pa.Table.from_pylist(rows, schema), Path(folder, "rows.parquet"))
        ingest(lake, source, [folder])
    return lake.scan(source.table).sort_by("n")


@pytest.mark.thorough
@given(rows=st.lists(ROW, min_size=1, max_size=3), data=st.data())
def test_every_format_gives_the_features_of_a_parquet_file(
    formats: tuple[list[Write], dict[str, Any]], rows: list[dict[str, Any]], data: st.DataObject
) -> None:
    """All formats share one batch. Their rows are compared, and the features of one of them."""
    (writers, conversions), rows = formats, [row | {"n": n} for n, row in enumerate(rows)]
    zone = data.draw(st.sampled_from(list(conversions)))
    options: dict[str, Any] = {"event_time": "at", "sequence": "n", "schema": SCHEMA, "times": zone}
    source = Source("orders", table="lake.orders", **options)
    expected = from_parquet(source, rows).select(list(SCHEMA)).to_pylist()

    results = conversions[zone]([write(row) for write in writers for row in rows])
    packed = pack_rows([row for (row,) in results])
    screen = EventClassifier(
        Source("orders", table="lake.o", stream="o", **options), 0, quarantined={}
    )
    block = screen([Event(n, 0, unpack_row(*row)) for n, row in enumerate(packed)])
    assert not block.reasons
    actual = block.accepted_events.select(list(SCHEMA)).to_pylist()
    assert list(map(repr, actual)) == list(map(repr, expected)) * len(writers)

    features = {f"last_{name}": last(col(name)) for name in sorted(NULLABLE)}
    features |= {"rows": count(), "spent": total(col("price"))}
    view = FeatureView("v", entity=Entity("k", key="k"), source=source, features=features)
    start = data.draw(st.integers(0, len(writers) - 1)) * len(rows)
    compute = partial(view.test, at=datetime(2026, 1, 1, tzinfo=UTC))
    assert repr(compute(actual[start : start + len(rows)])) == repr(compute(expected))


NUMBERS = st.sampled_from([
    0, 1, 45_000, 950_324, 20_250_301, 10_111_201, 31_012_025, 1_735_689_600, 2_025_030_112,
    2_025_039_999, 2_503_011_230, 202_503_011_230, 202_503_019_999, 1_735_689_600_000,
    253_402_214_400_000, 2**53 + 1, 1_735_689_600_123_456_789, 2**63, -(2**63),
])  # fmt: skip
SCALARS = st.one_of(
    NUMBERS, NUMBERS.map(str), NUMBERS.map(float), st.floats(), st.none(), st.booleans(),
    st.sampled_from(["2025-03-01T10:00Z", "2025-03-01", "01/02/25", "1,280", "1.5", "", "\ud800"]),
)  # fmt: skip


@given(
    values=st.lists(SCALARS | st.lists(SCALARS, max_size=2) | st.binary(max_size=6), max_size=10),
    kind=st.just(datetime) | st.sampled_from([int, float, bool, str, list[datetime], list[float]]),
    times=st.sampled_from([None, "ms", "Europe/Berlin"]),
    dates=st.sampled_from([None, "serial", "year-first", "day-first"]),
)
def test_a_message_does_not_depend_on_its_batch(
    values: list[Any], kind: Any, times: str | None, dates: str | None
) -> None:
    """Whatever it has, it gives one row that the log can store."""
    convert = conversion({"kafka.time": datetime, "x": kind}, times=times, dates=dates)
    messages = [message(b"\xff" + v if isinstance(v, bytes) else {"x": v}) for v in values]
    rows = [row for (row,) in convert(messages)]
    assert pack_rows(rows) == pack_rows([convert([each])[0][0] for each in messages])
    assert all((PROBLEM_FIELD in row) != ("x" in row) for row in rows)
