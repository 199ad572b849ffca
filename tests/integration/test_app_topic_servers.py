"""A real broker loses messages in several ways, and the feed notices each."""

import json
import shutil
import time
from contextlib import closing, contextmanager

import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from tests.servers.kafka import kafka_server
from tests.support.app.installation import assert_eventually
from tests.support.features.memory_topic import AT, SOURCE
from tondo.actors.online.feeding import Feeding
from tondo.features.offline.memory import MemoryLake
from tondo.features.stream.embedded import EmbeddedLog
from tondo.features.stream.kafka.connection import Access, KafkaConnection
from tondo.features.stream.topics.conversion import MessageConverter
from tondo.features.stream.topics.decoding import decoder
from tondo.features.stream.topics.feed import TopicFeed
from tondo.features.stream.topics.history import TopicHistory
from tondo.features.stream.topics.reader import TopicReader
from tondo.features.system.clock import SystemClock

pytestmark = pytest.mark.kafka


class Orders:
    """A topic with one partition, and the log that it is copied into."""

    def __init__(self, kafka, folder):
        self.name, self.servers = f"orders-{time.monotonic_ns()}", kafka.servers
        self.admin = AdminClient({"bootstrap.servers": kafka.servers})
        self.log, self.lake = EmbeddedLog(folder / "log", 1, SystemClock()), MemoryLake()
        self.create()

    def create(self):
        """Creates the topic."""
        self.admin.create_topics([NewTopic(self.name, 1, 1)])[self.name].result()

    def send(self, ids, *, in_transaction=False):
        """Produces an order for each id."""
        more = {"transactional.id": self.name} if in_transaction else {}
        producer = Producer({"bootstrap.servers": self.servers, **more})
        if in_transaction:
            producer.init_transactions(30)
            producer.begin_transaction()
        for number in ids:
            producer.produce(self.name, json.dumps({"id": number, "at": AT}))
        assert producer.flush(30) == 0
        if in_transaction:
            producer.commit_transaction(30)

    def expire(self, offset):
        """Removes the messages before an offset."""
        for future in self.admin.delete_records([TopicPartition(self.name, 0, offset)]).values():
            future.result()

    @contextmanager
    def feeding(self):
        """Copies in the background, as a worker does."""

        def open_feed(source):
            reader = TopicReader(KafkaConnection(self.servers, 5.0, Access()), self.name, self.name)
            history = TopicHistory(source, 0, self.lake, SystemClock())
            return TopicFeed(self.log, 0, reader, MessageConverter(source, decoder(None)), history)

        with closing(Feeding("orders", open_feed, SOURCE, lambda: None)) as feeding:
            yield feeding

    def rows(self):
        """All rows of the log."""
        return [event.row for event in self.log.read(0, 0, 1_000)]

    def expect(self, ids):
        """Waits until the log has exactly these orders."""
        assert_eventually(
            lambda: [row["id"] for row in self.rows() if "id" in row] == [*ids], 60, f"{ids}"
        )


def expect_report(feeding, text):
    """Waits until the feed reports a text."""
    assert_eventually(lambda: text in str(feeding.report()), 60, text)


def test_a_topic_is_recreated_while_it_is_read(kafka, tmp_path):
    """The new one is longer, so the stored offset exists in it too."""
    orders = Orders(kafka, tmp_path)
    with orders.feeding() as feeding:
        orders.send(range(3))
        orders.expect(range(3))
        orders.admin.delete_topics([orders.name])[orders.name].result()
        orders.create()
        orders.send(range(3, 10))
        expect_report(feeding, "recreated")
        feeding.resume("earliest", dry_run=False)
        orders.expect(range(10))


def test_retention_removes_unread_messages(kafka, tmp_path):
    """The commit marker of a transaction that was read does not count as one."""
    orders = Orders(kafka, tmp_path)
    orders.send(range(3), in_transaction=True)
    with orders.feeding():
        assert_eventually(lambda: "'next': 4" in str(orders.rows()), 60, "the marker is passed")
    orders.send(range(3, 8))
    orders.expire(6)
    with orders.feeding() as feeding:
        orders.expect([0, 1, 2, 5, 6, 7])
        expect_report(feeding, "offsets 4 to 5 of partition 0 were removed")


@pytest.mark.thorough
def test_a_broker_is_restored_from_an_older_copy(tmp_path):
    """This broker also denies all consumer groups, which reading does not need."""
    with kafka_server(tmp_path, has_acls=True) as kafka:
        orders = Orders(kafka, tmp_path)
        kafka.deny_groups()
        with orders.feeding() as feeding:
            orders.send(range(3))
            partition = tmp_path / "data" / f"{orders.name}-0"
            shutil.copytree(partition, tmp_path / "backup")
            orders.send(range(3, 6))
            orders.expect(range(6))
            kafka.process.kill()
            expect_report(feeding, "is not responding")
            shutil.copytree(tmp_path / "backup", partition, dirs_exist_ok=True)
            kafka.start()
            orders.send(range(6, 12))
            expect_report(feeding, "offsets moved backward")
            feeding.resume("0:3", dry_run=False)
            orders.expect(range(12))
