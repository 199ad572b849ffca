"""Topics on a real Kafka, written by the official clients and by Debezium."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from tests.servers.kafka import KafkaServer, kafka_server
from tests.servers.schema_registry import SchemaRegistry, schema_registry
from tests.support.app.installation import assert_eventually
from tondo.features import Source
from tondo.features.errors import Unavailable
from tondo.features.offline.memory import MemoryLake
from tondo.features.stream.classifier import POSITIONS_FIELD
from tondo.features.stream.embedded import EmbeddedLog
from tondo.features.stream.kafka.connection import Access, KafkaConnection
from tondo.features.stream.topics.conversion import MessageConverter
from tondo.features.stream.topics.decoding import decoder
from tondo.features.stream.topics.feed import TopicFeed
from tondo.features.stream.topics.history import TopicHistory
from tondo.features.stream.topics.reader import TopicReader
from tondo.features.stream.topics.registry import Registry
from tondo.features.system.clock import SystemClock

pytestmark = pytest.mark.kafka
SCHEMA = {"order_id": int, "customer": str, "amount": float, "at": datetime}
AT = datetime(2026, 1, 2, 3, 4, 5, 678_000, tzinfo=UTC)
MICROS = int(AT.timestamp() * 1_000_000)
ROW = {"order_id": 7, "customer": "Jürgen", "amount": 12.5, "at": MICROS}


@pytest.fixture
def topic(kafka: KafkaServer, request: pytest.FixtureRequest) -> str:
    """An empty topic with two partitions."""
    name = f"topic-{time.monotonic_ns()}"
    admin = AdminClient({"bootstrap.servers": kafka.servers})
    admin.create_topics([NewTopic(name, 2, 1)])[name].result()
    return name


def source_of(kafka: KafkaServer, topic: str, **more: Any) -> Source:
    """A source that reads a topic."""
    address = f"kafka://{kafka.servers}/{topic}"
    more = {"schema": SCHEMA, **more}
    return Source("orders", table="lake.orders", stream=address, event_time="at", **more)


@contextmanager
def copying(
    kafka: KafkaServer, source: Source, folder: Path, registry: str = "", lake: Any = None
) -> Iterator[Callable[[], list[dict[str, Any]]]]:
    """A feed; the function copies what there is, and returns all rows that the log has."""
    name = str(source.topic).rpartition("/")[2]
    log = EmbeddedLog(folder, 1, SystemClock())
    reader = TopicReader(KafkaConnection(kafka.servers, 30.0, Access()), name, f"{name}.tests")
    decode = decoder(Registry(registry, None, 5.0) if registry else None)
    history = TopicHistory(source, 0, lake or MemoryLake(), SystemClock())
    with closing(TopicFeed(log, 0, reader, MessageConverter(source, decode), history)) as feed:

        def rows() -> list[dict[str, Any]]:
            feed.step()
            found = [dict(event.row) for event in log.read(0, 0, 1_000_000)]
            return [row for row in found if POSITIONS_FIELD not in row]

        yield rows


def send(kafka: KafkaServer, topic: str, *values: bytes | str | None, **more: Any) -> None:
    """Produces messages, and waits until the broker has them."""
    producer = Producer({"bootstrap.servers": kafka.servers})
    for value in values:
        producer.produce(topic, value, **more)
    producer.flush()


def protobuf_kind() -> Any:
    """The class of a message, as protoc would make it."""
    field = descriptor_pb2.FieldDescriptorProto
    kinds = {
        "order_id": field.TYPE_INT64,
        "customer": field.TYPE_STRING,
        "amount": field.TYPE_DOUBLE,
    }
    fields = [
        field(name=name, number=number, type=kind, label=field.LABEL_OPTIONAL)
        for number, (name, kind) in enumerate(kinds.items(), 1)
    ]
    time_kind = ".google.protobuf.Timestamp"
    fields.append(field(name="at", number=4, type=field.TYPE_MESSAGE, type_name=time_kind,
                        label=field.LABEL_OPTIONAL))  # fmt: skip
    file = descriptor_pb2.FileDescriptorProto(
        name="orders.proto", package="shop", syntax="proto3",
        dependency=["google/protobuf/timestamp.proto"],
        message_type=[
            descriptor_pb2.DescriptorProto(name="Other"),
            descriptor_pb2.DescriptorProto(name="Order", field=fields),
        ],
    )  # fmt: skip
    pool = descriptor_pool.Default()
    pool.AddSerializedFile(file.SerializeToString())
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))


def serialized(client: SchemaRegistryClient, topic: str) -> Iterator[bytes]:
    """The same row as the official serializers write it."""
    fields = [
        {"name": "order_id", "type": "long"},
        {"name": "customer", "type": ["null", "string"]},
        {
            "name": "amount",
            "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
        },
        {"name": "at", "type": {"type": "long", "logicalType": "timestamp-micros"}},
        {"name": "new", "type": "int", "default": 0},
    ]
    context = SerializationContext(topic, MessageField.VALUE)
    avro = json.dumps({"type": "record", "name": "Order", "fields": fields})
    yield AvroSerializer(client, avro)(ROW | {"amount": Decimal("12.50"), "at": AT}, context) or b""
    like_json = json.dumps({"title": "Order", "type": "object"})
    yield JSONSerializer(like_json, client)(ROW | {"at": AT.isoformat()}, context) or b""
    kind = protobuf_kind()
    order = kind(order_id=7, customer="Jürgen", amount=12.5)
    order.at.FromDatetime(AT)
    yield ProtobufSerializer(kind, client, {"use.deprecated.format": False})(order, context) or b""


def test_official_serializers_are_understood(
    kafka: KafkaServer, topic: str, tmp_path: Path
) -> None:
    """Avro, JSON Schema and Protobuf with a registry, and plain JSON, give the same row."""
    with schema_registry() as url:
        messages = [*serialized(SchemaRegistryClient({"url": url}), topic), json.dumps(ROW)]
        send(kafka, topic, *messages, partition=0)
        with copying(kafka, source_of(kafka, topic), tmp_path, url) as rows:
            assert_eventually(lambda: len(rows()) >= 4, 30, "all are there")
            assert rows() == [ROW] * 4


def test_only_committed_messages_count(kafka: KafkaServer, topic: str, tmp_path: Path) -> None:
    """Those of an aborted transaction are no events."""
    producer = Producer({"bootstrap.servers": kafka.servers, "transactional.id": topic})
    producer.init_transactions(30)
    for number, end in enumerate((producer.abort_transaction, producer.commit_transaction)):
        producer.begin_transaction()
        producer.produce(topic, json.dumps(ROW | {"order_id": number}), partition=1)
        assert producer.flush(30) == 0  # or the abort would discard it before it reaches the broker
        end(30)
    with copying(kafka, source_of(kafka, topic), tmp_path) as rows:
        assert_eventually(rows, 30, "one is there")
        assert [row["order_id"] for row in rows()] == [1]


def avro_with(client: SchemaRegistryClient, topic: str, *more: str) -> Callable[[int], bytes]:
    """Writes orders in Avro, with other fields that the source does not name."""
    names = {"order_id": "long", "customer": "string", "amount": "double", "at": "long"}
    fields = [{"name": name, "type": kind} for name, kind in names.items()]
    fields += [{"name": name, "type": "int", "default": 0} for name in more]
    write = AvroSerializer(client, json.dumps({"type": "record", "name": "O", "fields": fields}))
    context = SerializationContext(topic, MessageField.VALUE)
    return lambda number: write({**ROW, "order_id": number, "at": MICROS // 1_000}, context) or b""


@pytest.mark.thorough
def test_each_message_counts_once_whatever_dies(tmp_path: Path) -> None:
    """The process that copies them, the broker, and the registry when it is needed again."""
    registry = SchemaRegistry()
    registry.start()
    with kafka_server(tmp_path) as kafka:
        admin = AdminClient({"bootstrap.servers": kafka.servers})
        admin.create_topics([NewTopic("orders", 1, 1)])["orders"].result()
        client, source = SchemaRegistryClient({"url": registry.url}), source_of(kafka, "orders")
        first, second = avro_with(client, "orders"), avro_with(client, "orders", "new")
        send(kafka, "orders", *map(first, range(100)))

        def copied(count: int) -> list[int]:
            """The orders in the log, once there are so many; a new process each time."""
            with copying(kafka, source, tmp_path / "log", registry.url) as rows:
                found = list[dict[str, Any]]()

                def are_there() -> bool:
                    with suppress(Unavailable):
                        found[:] = rows()
                    return len(found) >= count

                assert_eventually(are_there, 60, f"{count} orders")
            return [row["order_id"] for row in found]

        assert copied(1) == [*range(100)]
        kafka.process.kill()
        kafka.start()
        send(kafka, "orders", *map(first, range(100, 150)), *map(second, range(150, 200)))
        registry.kill()
        with (
            copying(kafka, source, tmp_path / "log", registry.url) as rows,
            pytest.raises(Unavailable, match="schema"),
        ):
            assert_eventually(lambda: len(rows()) > 150, 60, "the new schema is needed")
        registry.start()
        assert copied(200) == [*range(200)]
    registry.kill()
