"""A real PostgreSQL, Debezium with its default settings, and Kafka."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import psycopg
import pytest

from tests.servers.debezium import debezium
from tests.servers.kafka import KafkaServer, kafka_server
from tests.servers.maven import ROOT
from tests.servers.postgres import PostgresServer
from tests.support.app.installation import assert_eventually
from tests.support.features.memory_log import MemoryLog
from tests.support.features.topic_messages import conversion, micros
from tondo.features import Entity, FeatureView, Source, col, count, mean
from tondo.features import sum as total
from tondo.features.errors import NotFound, Unavailable
from tondo.features.offline.memory import MemoryLake
from tondo.features.stream.classifier import POSITIONS_FIELD, PROBLEM_FIELD
from tondo.features.stream.embedded import EmbeddedLog
from tondo.features.stream.kafka.connection import Access, KafkaConnection
from tondo.features.stream.topics.conversion import MessageConverter
from tondo.features.stream.topics.decoding import KafkaMessage, decoder
from tondo.features.stream.topics.feed import TopicFeed
from tondo.features.stream.topics.history import TopicHistory
from tondo.features.stream.topics.reader import TopicReader
from tondo.features.system.clock import SystemClock

pytestmark = [pytest.mark.kafka, pytest.mark.thorough]
Shop = tuple[KafkaServer, psycopg.Connection[Any]]
COLUMNS = {
    "id": int, "customer": str, "amount": float, "weight": float, "at": datetime, "born": datetime,
    "due": datetime, "packed": datetime, "note": str, "tip": float,
}  # fmt: skip
SOURCE = Source(
    "orders", table="lake.orders", stream="kafka://broker/shop.public.orders", event_time="at",
    before_image="was", times="Europe/Berlin", schema=COLUMNS | {"was": bool},
)  # fmt: skip
VIEW = FeatureView("v", entity=Entity("customer", key="customer"), source=SOURCE, features={
    "orders": count(), "spent": total(col("amount")), "mean_weight": mean(col("weight")),
    "tips": total(col("tip")), "notes": count(col("note")),
    "open": count().where(col("due") > col("at")),
})  # fmt: skip
FEATURES = """
SELECT customer::text, count(*), sum(amount)::float8, avg(weight)::float8, sum(tip)::float8,
    count(note), count(*) FILTER (WHERE due > at) FROM orders GROUP BY 1
"""
ROWS = """
SELECT id, customer::text, amount::float8, weight::float8, at, born::timestamptz, due::timestamptz,
    packed::timestamptz, note, tip::float8 FROM orders ORDER BY id
"""
TABLES = """
SET timezone = 'Europe/Berlin';
CREATE TABLE orders (id int PRIMARY KEY, customer uuid, amount numeric(12, 2), weight numeric,
    at timestamptz, born date, due timestamp(3), packed timestamp, note text);
ALTER TABLE orders REPLICA IDENTITY FULL;
CREATE TABLE notes (id int PRIMARY KEY, note text, data bytea, numbers int[], ids uuid[],
    amount numeric(9, 2) NOT NULL, weight numeric NOT NULL, at timestamptz NOT NULL DEFAULT now(),
    day date NOT NULL, owner uuid NOT NULL, doc jsonb NOT NULL, state text DEFAULT 'new',
    fee numeric(9, 2) NOT NULL DEFAULT 1.5);
"""
INSERT = """
INSERT INTO orders SELECT n, md5((n % 3)::text)::uuid, n * 1.37 - 20, n / 7.0,
    now() - n * interval '1 day', date '1960-01-01' + n * 200,
    CASE WHEN n % 2 = 0 THEN timestamp '9999-12-31' ELSE '1970-01-01' END,
    timestamp '2025-01-01 12:00:00.123456' + n * interval '5 days',
    (SELECT string_agg(md5((i * n)::text), '') FROM generate_series(1, n % 4 * 200) i)
FROM generate_series({}, {}) n
"""
NOTES = """
INSERT INTO notes SELECT 1, string_agg(md5(i::text), ''), string_agg(md5(i::text), '')::bytea,
    array_agg(hashint4(i)), array_agg(md5(i::text)::uuid), 5, 5, now(), now(), md5('')::uuid, '[1]'
FROM generate_series(1, 3000) i;
UPDATE notes SET amount = 6;
DELETE FROM notes;
"""


@pytest.fixture(scope="module")
def shop(postgres: PostgresServer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    """A broker, and a database whose changes go there after a snapshot of 50 orders."""
    folder, url = tmp_path_factory.mktemp("debezium"), postgres.database("shop")
    with kafka_server(folder) as kafka, psycopg.connect(url, autocommit=True) as database:
        database.execute(TABLES + INSERT.format(1, 50))
        with debezium(folder, kafka.servers, postgres.port, "shop", "shop"):
            yield kafka, database


def reader_of(servers: str, table: str, prefix: str = "shop") -> TopicReader:
    """A reader of a table's topic, once that exists."""
    reader = TopicReader(
        KafkaConnection(servers, 30.0, Access()), f"{prefix}.public.{table}", table
    )

    def exists() -> bool:
        with suppress(NotFound, Unavailable):
            return reader.describe()[1] > 0
        return False

    assert_eventually(exists, 60, "the topic exists")
    return reader


def run_feed(servers: str, folder: str) -> None:
    """Copies the orders to a log until the process is killed."""
    clock, reader = SystemClock(), reader_of(servers, "orders")
    log, history = EmbeddedLog(Path(folder), 1, clock), TopicHistory(SOURCE, 0, MemoryLake(), clock)
    feed = TopicFeed(log, 0, reader, MessageConverter(SOURCE, decoder(None)), history)
    while True:
        with suppress(Unavailable):
            feed.step()


@contextmanager
def feed_process(kafka: KafkaServer, folder: Path) -> Iterator[None]:
    """A feed in a process of its own, which ends with SIGKILL."""
    command = [sys.executable, "-m", "tests.integration.test_debezium", kafka.servers, str(folder)]
    with subprocess.Popen(command, cwd=ROOT) as process:
        try:
            yield
        finally:
            process.kill()


def test_stand_in_values_are_refused(shop: Shop) -> None:
    """Without REPLICA IDENTITY FULL, updates lack large values, and deletes all but the key."""
    (kafka, database), messages = shop, list[KafkaMessage]()
    database.execute(NOTES)
    with closing(reader_of(kafka.servers, "notes")) as reader:
        reader.go_to({0: 0})
        assert_eventually(
            lambda: messages.extend(reader.read(9, 0.2)) or len(messages) == 4, 60, "all arrive"
        )

    def outcomes(columns: dict[str, Any], **options: Any) -> list[list[bool]]:
        results = conversion({"ts_ms": datetime} | columns, **options)(messages)
        assert all(
            "IDENTITY FULL" in r[PROBLEM_FIELD]
            for rows in results
            for r in rows
            if PROBLEM_FIELD in r
        )
        return [[PROBLEM_FIELD not in row for row in rows] for rows in results]

    assert outcomes({"amount": float}) == [[True], [True], [], []]
    for name, kind in {"note": str, "data": str, "numbers": list[int], "ids": list[str]}.items():
        assert outcomes({name: kind}) == [[True], [False], [], []], name
    cancelling = outcomes({"amount": float, "was": bool}, before_image="was")
    assert cancelling == [[True], [False], [False], []]


def test_features_equal_sql_when_feed_and_broker_are_killed(shop: Shop, tmp_path: Path) -> None:
    """A snapshot, inserts, updates, a changed key, deletes and a new column."""
    kafka, database = shop
    with closing(EmbeddedLog(tmp_path, 1, SystemClock())) as log:

        def copied() -> list[dict[str, Any]]:
            return [dict(e.row) for e in log.read(0, 0, 10_000) if POSITIONS_FIELD not in e.row]

        with feed_process(kafka, tmp_path):
            assert_eventually(copied, 60, "the snapshot arrives")
            database.execute(INSERT.format(51, 60))
            database.execute("UPDATE orders SET amount = amount + 1 WHERE id % 2 = 0")
            assert_eventually(lambda: len(copied()) > 50, 60, "changes arrive")
        database.execute("DELETE FROM orders WHERE id % 5 = 0")
        with feed_process(kafka, tmp_path):
            assert_eventually(lambda: len(copied()) > 120, 60, "deletes arrive")
            kafka.process.kill()
            database.execute("ALTER TABLE orders ADD COLUMN tip numeric(6, 3)")
            database.execute("UPDATE orders SET tip = id / 8.0, born = NULL WHERE id < 20")
            kafka.start()
            database.execute("UPDATE orders SET id = 99 WHERE id = 1")
            assert_eventually(lambda: copied()[-1].get("id") == 99, 120, "the last change arrives")
        rows = copied()

    assert [row[PROBLEM_FIELD] for row in rows if PROBLEM_FIELD in row] == []
    remaining = list[list[Any]]()
    for row in rows:
        (remaining.remove if row["was"] else remaining.append)([*map(row.get, COLUMNS)])
    assert sorted(remaining) == [
        [micros(v) if isinstance(v, datetime) else v for v in row] for row in database.execute(ROWS)
    ]
    events = [{name: row.get(name) for name in SOURCE.given_columns} for row in rows]
    for customer, *expected in database.execute(FEATURES):
        features = VIEW.test(events, at=datetime.now(UTC), key=customer)
        assert [features[name] for name in VIEW.features] == pytest.approx(expected, rel=1e-12)


def test_changes_count_once_when_debezium_is_killed(
    shop: Shop, postgres: PostgresServer, tmp_path: Path
) -> None:
    """It has not saved its position, so it sends everything since the snapshot again."""
    kafka, clock = shop[0], SystemClock()
    connector = partial(debezium, tmp_path, kafka.servers, postgres.port, "again", "again")
    log, lake = MemoryLog(1, clock), MemoryLake()

    def copy_until(order: int) -> dict[str, Any]:
        with closing(reader_of(kafka.servers, "orders", "again")) as reader:
            history = TopicHistory(SOURCE, 0, lake, clock)
            feed = TopicFeed(log, 0, reader, MessageConverter(SOURCE, decoder(None)), history)

            def has_order() -> bool:
                feed.step()
                return any(each.row.get("id") == order for each in log.read(0, 0, 1_000))

            assert_eventually(has_order, 120, f"order {order} arrives")
            return feed.report()

    def is_saved() -> bool:
        return any(b"lsn_proc" in file.read_bytes() for file in tmp_path.glob("offsets"))

    with psycopg.connect(postgres.database("again"), autocommit=True) as database:
        database.execute(TABLES + INSERT.format(1, 3))
        with connector():
            database.execute(INSERT.format(4, 4))
            copy_until(4)
            assert_eventually(is_saved, 60, "a position after the snapshot is saved")
        with connector(flush_ms=3_600_000):
            database.execute(INSERT.format(5, 10))
            database.execute("UPDATE orders SET amount = amount + 1")
            database.execute("UPDATE orders SET id = 20 WHERE id = 1")
            copy_until(20)
        with connector():
            database.execute(INSERT.format(21, 21))
            report = copy_until(21)
    changes = 4 + 6 + 10 + 2 + 1  # a new key is a delete and an insert
    assert (report["events"], report["dead_letters"]) == (changes, 0)
    assert report["tombstones"] > 16


if __name__ == "__main__":
    run_feed(*sys.argv[1:])
