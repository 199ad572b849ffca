"""Spark writes a source's history to Iceberg, while its new events come from Kafka."""

import json
from contextlib import closing

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from tests.support.app.installation import assert_eventually
from tests.support.features.hybrid_world import START, HybridWorld, event, hybrid_source, totals
from tondo.app.times import format_time
from tondo.features import Iceberg
from tondo.features.durations import DAY, HOUR
from tondo.features.stream.kafka.connection import Access, KafkaConnection
from tondo.features.stream.topics.conversion import MessageConverter
from tondo.features.stream.topics.decoding import decoder
from tondo.features.stream.topics.feed import TopicFeed
from tondo.features.stream.topics.history import TopicHistory
from tondo.features.stream.topics.reader import TopicReader

pytestmark = [pytest.mark.kafka, pytest.mark.thorough, pytest.mark.timeout(900)]
TOPIC, TABLE = "hybrid-events", "nightly.shop.events"


@pytest.fixture
def world(spark, kafka, tmp_path):
    admin = AdminClient({"bootstrap.servers": kafka.servers})
    admin.create_topics([NewTopic(TOPIC, 2, 1)])[TOPIC].result()
    at, stream = Iceberg(tmp_path / "shop" / "events"), f"kafka://{kafka.servers}/{TOPIC}"
    source = hybrid_source(at, stream, boundary="loaded_until")
    settings = {"": "org.apache.iceberg.spark.SparkCatalog", ".type": "hadoop"}
    settings[".warehouse"] = f"file:{tmp_path}"
    with (
        spark.configured({f"spark.sql.catalog.nightly{k}": v for k, v in settings.items()}),
        closing(HybridWorld(tmp_path, source, on_disk=True)) as world,
    ):
        yield world


@pytest.fixture
def produce(world, kafka):
    """Sends events to the topic, and waits until they are online and in the lake."""
    producer = Producer({"bootstrap.servers": kafka.servers})
    reader = TopicReader(KafkaConnection(kafka.servers, 30.0, Access()), TOPIC, "hybrid")
    converter = MessageConverter(world.source, decoder(None))
    history = TopicHistory(world.source, 0, world.lake, world.clock)

    def landed():
        feed.step()
        world.send()
        return world.lake.describe("lake.s").rows

    def produce(*events):
        count = landed() + len(events)
        for each in events:
            producer.produce(TOPIC, json.dumps(each | {"t": format_time(each["t"])}))
        producer.flush()
        assert_eventually(lambda: landed() == count, 120, "the events are in the lake")

    feed = TopicFeed(world.log, 0, reader, converter, history)
    with closing(reader):
        yield produce


def select(events, until):
    values = ", ".join(str(tuple(each.values())) for each in events)
    times = f"timestamp_micros(t) AS t, timestamp_micros({until}) AS loaded_until"
    return f"SELECT id, k, x, {times} FROM VALUES {values} AS v(id, k, x, t)"


def test_the_nightly_job_replaces_and_corrects_a_day_of_the_topic(spark, world, produce):
    history = [event(START - DAY, "a", 1), event(START - HOUR, "c", 2)]
    spark.sql(
        f"CREATE TABLE {TABLE} USING iceberg PARTITIONED BY (days(t)) AS {select(history, START)}"
    )
    world.materialize()
    world.advance_to(START + DAY + 3 * HOUR)
    wrong, extra, late = (event(START + n * HOUR, "ab"[n % 2], 4 << n) for n in range(3))
    today = event(START + DAY, "b", 32)
    produce(history[1], wrong, extra, today)
    assert world.online() == world.offline() == totals([*history, wrong, extra, today])

    loaded = [wrong | {"x": 64}, late]
    spark.sql(
        f"MERGE INTO {TABLE} t USING ({select(loaded, START + DAY)}) s ON t.id = s.id "
        "WHEN MATCHED THEN UPDATE SET * WHEN NOT MATCHED THEN INSERT *"
    )
    assert world.materialize().updated_keys == 2
    produce(late, newest := event(START + DAY + HOUR, "c", 128))
    assert world.online() == world.offline() == totals([*history, *loaded, today, newest])

    spark.sql(
        f"DELETE FROM {TABLE} WHERE x = 1",
        "CALL nightly.system.rewrite_data_files(table => 'shop.events', "
        "options => map('rewrite-all', 'true'))",
    )
    world.materialize()
    assert world.online() == world.offline() == totals([history[1], *loaded, today, newest])
