"""The event log on a real Kafka: what every log promises, and what happens when the broker dies."""

from __future__ import annotations

import gc
import secrets
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from confluent_kafka import KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic, ResourceType

from tests.contracts import event_log as promises
from tests.contracts.event_log import *  # noqa: F403
from tests.contracts.event_log import closed_afterwards, numbered
from tests.contracts.event_log_erasure import *  # noqa: F403
from tests.contracts.event_log_servers import *  # noqa: F403
from tests.contracts.event_log_servers import TIMEOUT_S, Mortal, OpenLog
from tests.servers.kafka import PASSWORD, USER, KafkaServer, kafka_server
from tests.support.app.installation import assert_eventually
from tondo.app.installation.settings import load_settings
from tondo.features.errors import BadInput, Conflict, DamagedData, NotFound, Unavailable
from tondo.features.stream.backends import open_kafka_log
from tondo.features.stream.frames import encode_frames, new_append_id
from tondo.features.stream.kafka import KafkaLog
from tondo.features.stream.kafka.erasure import TopicErasure
from tondo.features.stream.log import EventLog
from tondo.features.system.clock import SystemClock
from tondo.features.testing import ManualClock

pytestmark = pytest.mark.kafka


@pytest.fixture(scope="module")
def other_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KafkaServer]:
    """A Kafka that tests kill; with few topics it is soon back."""
    with kafka_server(tmp_path_factory.mktemp("kafka")) as running:
        # The first transaction of all makes a topic of Kafka's own, which takes a while.
        with closing(KafkaLog(running.servers, "first", 1, SystemClock(), timeout_s=60)) as first:
            first.append(0, numbered(1))
        yield running


@pytest.fixture
def mortal(other_server: KafkaServer, name: str) -> Iterator[Mortal]:
    """A log in that Kafka."""
    servers = other_server.servers
    opening = partial(KafkaLog, servers, name, clock=SystemClock(), timeout_s=TIMEOUT_S)
    with closed_afterwards(opening) as open_log:
        yield Mortal(other_server, open_log)


@pytest.fixture(scope="module")
def open_log(kafka: KafkaServer) -> OpenLog:
    """Opens a log in Kafka: its name is that of the topic."""
    return partial(KafkaLog, kafka.servers)


@pytest.fixture
def copying() -> tuple[type, str]:
    """Copies events to another topic."""
    return TopicErasure, "_copy"


def threads() -> int:
    """How many this process has, once clients that nobody has any more are gone."""
    gc.collect()
    return len(list(Path("/proc/self/task").iterdir()))


def test_a_process_has_few_clients(kafka: KafkaServer, name: str) -> None:
    """Who reads one partition of 32 has one consumer; who reads them all has four."""
    before = threads()
    with closing(KafkaLog(kafka.servers, name, 32, SystemClock())) as log:
        assert log.end(7) == 0
        each = threads() - before
        assert 0 < each < 10
        assert [log.end(partition) for partition in range(32)] == [0] * 32
        assert threads() - before <= 4 * each


def accesses(kafka: KafkaServer, folder: Path) -> dict[str, tuple[str, dict[str, Any]]]:
    """Each way in: the address and the settings."""
    (folder / "password").write_text(f"{PASSWORD}\n")
    made = kafka.certificates
    tls = {"kafka_tls": True, "kafka_ca_file": str(made.authority)}
    user = {**tls, "kafka_user": USER, "kafka_password_file": str(folder / "password")}
    own = {"kafka_certificate_file": str(made.server), "kafka_key_file": str(made.key)}
    return {
        "SCRAM-SHA-512": (kafka.for_users, user),
        "SCRAM-SHA-256": (kafka.for_users, {**user, "kafka_mechanism": "SCRAM-SHA-256"}),
        "PLAIN": (kafka.for_users, {**user, "kafka_mechanism": "PLAIN"}),
        "certificate": (kafka.for_certificates, {**tls, **own}),
    }


def log_with(servers: str, name: str, given: dict[str, Any]) -> EventLog:
    """A log as an installation with these settings opens it."""
    known = load_settings().stream.model_copy(update={"kafka_servers": servers, **given})
    return open_kafka_log(known, name, 1, SystemClock(), Path())


@pytest.mark.parametrize("way", ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN", "certificate"])
def test_a_guarded_kafka_lets_its_users_in(
    kafka: KafkaServer, name: str, tmp_path: Path, way: str
) -> None:
    """With TLS, by password or certificate, as managed services demand."""
    servers, given = accesses(kafka, tmp_path)[way]
    with closing(log_with(servers, name, given)) as log:
        assert log.append(0, numbered(1, 2)) == 2
        assert [event.row["number"] for event in log.read(0, 0, 9)] == [1, 2]


@pytest.mark.parametrize(
    ("way", "wrong", "hint"),
    [
        ("PLAIN", {"kafka_user": "nobody"}, "kafka_password_file"),
        ("SCRAM-SHA-512", {"kafka_user": "nobody"}, "kafka_password_file"),
        ("PLAIN", {"kafka_ca_file": ""}, "kafka_ca_file"),
        ("PLAIN", {"kafka_tls": False}, "kafka_tls"),
        ("certificate", {"kafka_certificate_file": "", "kafka_key_file": ""}, "kafka_key_file"),
    ],
)
def test_who_is_refused_is_told_why(
    kafka: KafkaServer, name: str, tmp_path: Path, way: str, wrong: dict[str, Any], hint: str
) -> None:
    """Soon, with the setting to check, instead of trying again until the deadline."""
    servers, given = accesses(kafka, tmp_path)[way]
    began = time.monotonic()
    with pytest.raises(Unavailable) as caught:
        log_with(servers, name, given | wrong | {"log_timeout_s": 120.0})
    assert hint in caught.value.hint, str(caught.value)
    assert time.monotonic() - began < 60


def test_tls_at_a_port_without_it_is_told(kafka: KafkaServer, name: str, tmp_path: Path) -> None:
    """And a file that is not there is an error of whoever set it."""
    _, given = accesses(kafka, tmp_path)["PLAIN"]
    with pytest.raises(Unavailable) as caught:
        log_with(kafka.servers, name, given)
    assert "kafka_tls" in caught.value.hint
    with pytest.raises(BadInput, match="No such file"):
        log_with(kafka.for_users, name, given | {"kafka_ca_file": str(tmp_path / "none")})


@pytest.fixture
def admin(kafka: KafkaServer) -> AdminClient:
    """Somebody else at the same Kafka."""
    return AdminClient({"bootstrap.servers": kafka.servers})


def remove_before(admin: AdminClient, topic: str, position: int) -> None:
    """Does what retention does."""
    (asked,) = admin.delete_records([TopicPartition(topic, 0, position)]).values()
    asked.result(30)


def written_by_another(kafka: KafkaServer, topic: str, key: bytes, value: bytes) -> None:
    """Somebody writes into the topic who does not know what a log is."""
    producer = Producer({"bootstrap.servers": kafka.servers})
    producer.produce(topic, value, key, 0)
    assert producer.flush(30) == 0


def test_what_retention_removed_is_not_found(
    own: KafkaLog, kafka: KafkaServer, admin: AdminClient, name: str
) -> None:
    """Events go from the front; who reads on is not disturbed, and all others see the same."""
    assert len(own.read(0, 0, 7)) == 7
    with (
        closing(KafkaLog(kafka.servers, name, 1, ManualClock())) as overtaken,
        closing(KafkaLog(kafka.servers, name, 1, ManualClock())) as new,
    ):
        assert len(overtaken.read(0, 0, 3)) == 3
        remove_before(admin, name, 6)  # three appends of which the third is cut: two events, a mark
        for log in (own, overtaken, new):
            with pytest.raises(NotFound, match=r"Start reading at event 4\."):
                log.read(0, 3, 2)
            assert [event.offset for event in log.read(0, 4, 9)] == [4, 5, 6, 7, 8, 9]
            assert [event.offset for event in log.read(0, 7, 1)] == [7]
            assert (log.offset_at(0, 0), log.end(0)) == (4, 10)
    assert own.append(0, numbered(10)) == 11


def test_a_log_that_lost_all_its_events_has_lost_its_count(
    own: KafkaLog, kafka: KafkaServer, admin: AdminClient, name: str
) -> None:
    """Nobody takes it for an empty one and begins at 0 again."""
    remove_before(admin, name, -1)
    with closing(KafkaLog(kafka.servers, name, 1, ManualClock())) as new:
        for ask in (
            lambda: new.read(0, 0, 1),
            lambda: new.end(0),
            lambda: new.offset_at(0, 0),
            lambda: new.append(0, numbered(1)),
        ):
            with pytest.raises(DamagedData, match="the next offset"):
                ask()


def held(folder: Path, secret: str) -> bool:
    """Whether a file of a broker has the secret; rows are compressed, so segments are read."""
    with suppress(FileNotFoundError):  # the broker removes files meanwhile
        return any(secret.encode() in p.read_bytes() for p in folder.rglob("*") if p.is_file())
    return True


def test_what_is_erased_leaves_the_disk(other_server: KafkaServer, name: str) -> None:
    """The log moves to another topic; the files of the old one are removed."""
    secret, data = secrets.token_hex(16), other_server.process.log.parent / "data"
    with closing(KafkaLog(other_server.servers, name, 2, ManualClock())) as log:
        for number in range(60):
            # Rows that cannot be compressed stand in the files as they are.
            row = {"number": number, "card": secret if number < 9 else secrets.token_hex(9)}
            log.append(number % 2, [row])
        assert held(data, secret)
        assert log.erase({0: range(5), 1: range(4)}) == 9
        assert log.erase({0: range(5), 1: range(4)}) == 0
        assert_eventually(lambda: not held(data, secret), 120, "the files are removed")
        assert log.append(0, numbered(60)) == 31
    with closing(KafkaLog(other_server.servers, name, 2, ManualClock())) as log:
        assert [event.offset for event in log.read(0, 0, 99)] == list(range(31))
        assert [e.offset for e in log.read(0, 0, 99) if e.erased] == [0, 1, 2, 3, 4]
        assert [e.row["number"] for e in log.read(1, 4, 99)] == list(range(9, 60, 2))


@pytest.mark.parametrize("step", ["TopicErasure._copy", "mark_topic_current", "retire_topics"])
def test_an_erasure_that_was_cut_off_is_finished(
    own: KafkaLog, kafka: KafkaServer, admin: AdminClient, name: str, step: str
) -> None:
    """Wherever it was: the log is as before or as after, and the next call leaves one topic."""
    with (
        patch(f"tondo.features.stream.kafka.erasure.{step}", side_effect=KeyboardInterrupt),
        pytest.raises(KeyboardInterrupt),
    ):
        own.erase({0: [1, 8]})
    with closing(KafkaLog(kafka.servers, name, 1, ManualClock(promises.START))) as again:
        assert [e.offset for e in again.read(0, 0, 99)] == list(range(10))
        left = 2 - sum(event.erased for event in again.read(0, 0, 99))
        assert left == (0 if step == "retire_topics" else 2)
        assert again.append(0, numbered(10)) == 11
        assert again.erase({0: [1, 8]}) == left
        rows = [e.row["number"] for e in again.read(0, 0, 99) if not e.erased]
        assert rows == [0, *range(2, 8), 9, 10]
    topics = [topic for topic in admin.list_topics(timeout=30).topics if topic.startswith(name)]
    assert len([topic for topic in topics if topic.removeprefix(name)[:1] in ("", ".")]) == 2


def test_the_first_topic_alone_is_no_log(
    own: KafkaLog, kafka: KafkaServer, admin: AdminClient, name: str
) -> None:
    """Should later topics be lost, nobody begins at offset 0 again."""
    assert own.erase({0: [1]}) == 1
    (gone,) = admin.delete_topics([f"{name}.g1"]).values()
    gone.result(30)
    with pytest.raises(Conflict, match=r"retention\.ms"):
        KafkaLog(kafka.servers, name, 1, ManualClock())


def test_what_is_left_by_retention_is_erased(
    own: KafkaLog, kafka: KafkaServer, admin: AdminClient, name: str
) -> None:
    """The log goes on at the offset where it began; many rows take several transactions."""
    remove_before(admin, name, 6)
    own.append(0, numbered(*range(10, 700)))
    assert own.erase({0: [2, 699, 6]}) == 2
    with closing(KafkaLog(kafka.servers, name, 1, ManualClock(promises.START + 5))) as new:
        for log in (own, new):
            events = list(log.read(0, 4, 999))
            assert [event.offset for event in events] == list(range(4, 700))
            assert [event.offset for event in events if event.erased] == [6, 699]
            with pytest.raises(NotFound, match=r"Start reading at event 4\."):
                log.read(0, 3, 2)
            assert [log.read(0, n, 1)[0].offset for n in (4, 300, 511, 512, 699)] == [
                4, 300, 511, 512, 699,
            ]  # fmt: skip
        assert new.append(0, numbered(700)) == 701
        assert new.offset_at(0, promises.START + 1) == 700


def test_what_was_not_committed_is_not_there(own: KafkaLog, kafka: KafkaServer, name: str) -> None:
    """Rows of a writer that died are seen by nobody, and leave neither a gap nor a delay."""
    other = Producer({"bootstrap.servers": kafka.servers, "transactional.id": f"{name}-0"})
    other.init_transactions(30)
    for _ in range(3):
        other.begin_transaction()
        for _row in range(40):
            other.produce(name, b"{}", b"?" * 40, 0)
        other.flush(30)
        assert (own.end(0), len(own.read(0, 10, 9))) == (10, 0)
        other.abort_transaction(30)
    assert (own.end(0), len(own.read(0, 10, 9))) == (10, 0)
    other.begin_transaction()
    other.produce(name, b"{}", b"?" * 40, 0)
    other.flush(30)
    with pytest.raises(Conflict, match="another process"):
        own.append(0, numbered(10))
    assert own.append(0, numbered(10)) == 11
    assert [event.row["number"] for event in own.read(0, 8, 9)] == [8, 9, 10]
    with closing(KafkaLog(kafka.servers, name, 1, ManualClock())) as new:
        assert (new.end(0), new.offset_at(0, promises.START + 1)) == (11, 11)
        assert [e.row["number"] for n in range(11) for e in new.read(0, n, 1)] == list(range(11))


def test_an_append_whose_answer_was_lost_is_found(
    own: KafkaLog, kafka: KafkaServer, name: str
) -> None:
    """Committed, and then the client only hears of a failure: the append is not made again."""
    writer = own._writers[0]
    send = writer._send

    def send_and_fail(*given: Any) -> None:
        send(*given)
        writer._send = send  # type: ignore[method-assign]
        raise KafkaException(KafkaError(KafkaError.UNKNOWN))

    writer._send = send_and_fail  # type: ignore[method-assign]
    assert own.append(0, numbered(10, 11)) == 12
    assert own.append(0, numbered(12)) == 13
    with closing(KafkaLog(kafka.servers, name, 1, ManualClock())) as new:
        assert [event.row["number"] for event in new.read(0, 9, 9)] == [9, 10, 11, 12]


def test_what_others_write_is_damage(own: KafkaLog, kafka: KafkaServer, name: str) -> None:
    """A message that is no event is never skipped, nor an event that is not the next one."""
    assert len(own.read(0, 0, 99)) == 10
    written_by_another(kafka, name, b"key", b"value")
    for ask in (lambda: own.read(0, 10, 1), lambda: own.end(0), lambda: own.read(0, 3, 9)):
        with pytest.raises(DamagedData, match="position 15 of"):
            ask()


def test_a_copy_of_an_event_is_damage(own: KafkaLog, kafka: KafkaServer, name: str) -> None:
    """An event that stands where another one should."""
    (frame, row) = encode_frames([(b'{"number":3}', False)], 3, promises.START, new_append_id())[0]
    written_by_another(kafka, name, frame, row)
    with closing(KafkaLog(kafka.servers, name, 1, ManualClock())) as new:
        for log in (own, new):
            for ask in (lambda log=log: log.read(0, 8, 9), lambda log=log: log.end(0)):
                with pytest.raises(DamagedData, match="event 10 is missing"):
                    ask()


@pytest.mark.parametrize(
    "config", [{"cleanup.policy": "compact"}, {"retention.ms": "3600000"}], ids=str
)
def test_a_topic_that_loses_events_is_refused(
    kafka: KafkaServer, admin: AdminClient, name: str, config: dict[str, str]
) -> None:
    """One that somebody made to keep only some, or only for a time."""
    given = {"retention.ms": "-1"} | config
    (made,) = admin.create_topics([NewTopic(name, 1, 1, config=given)]).values()
    made.result(30)
    with pytest.raises(Conflict, match=next(iter(config.values()))):
        KafkaLog(kafka.servers, name, 1, ManualClock())


def test_a_row_that_is_too_large_is_bad_input(kafka: KafkaServer, name: str) -> None:
    """It is refused by its number, and nothing of its append is added; the largest one fits."""
    with closing(KafkaLog(kafka.servers, name, 1, ManualClock(), row_bytes=3 << 20)) as log:
        with pytest.raises(BadInput, match="row 1 "):
            log.append(0, [{"x": "a"}, {"x": "a" * (3 << 20)}])
        rows = [{"x": f"{number}" * ((3 << 20) - 8)} for number in range(3)]
        assert log.append(0, rows) == 3
        assert [event.row for event in log.read(0, 0, 9)] == rows


def test_one_replica_writes_to_the_disk(kafka: KafkaServer, admin: AdminClient, name: str) -> None:
    """Where no other broker has an event, the topic is told to flush each batch."""
    with closing(KafkaLog(kafka.servers, name, 1, ManualClock())):
        resource = ConfigResource(ResourceType.TOPIC, name)
        (asked,) = admin.describe_configs([resource]).values()
        found = asked.result(30)
        assert found["flush.messages"].value == "1"
        assert found["retention.ms"].value == "-1"
