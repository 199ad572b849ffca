"""Files through a log that a server keeps: ``features ingest --stream`` by the settings."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import orjson
import pytest
import redis

from tests.servers.redis import redis_server
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import resource_from_definition
from tondo.app.data.features.service.stream_ingest import ingest_stream
from tondo.app.data.streams.service.event_intake import EventIntake
from tondo.app.errors import Conflict, Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.features import Source
from tondo.features.stream.kafka import log as kafka_log

TAPS = Source("taps", table="lake.taps", stream="taps", event_time="at", available_at="known",
              event_id="id", partitions=2, bucket_by="card",
              schema={"id": str, "card": str, "at": "time", "known": "time"})  # fmt: skip


@pytest.fixture(
    scope="module",
    params=[
        pytest.param("kafka", marks=pytest.mark.kafka),
        pytest.param("redis", marks=pytest.mark.redis),
    ],
)
def kept_by(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[dict[str, str]]:
    """A server of each kind, as the variables that name it."""
    folder = tmp_path_factory.mktemp(request.param)
    if request.param == "kafka":
        servers = request.getfixturevalue("kafka").servers
        yield {"TONDO_STREAM_LOG": "kafka", "TONDO_STREAM_KAFKA_SERVERS": servers,
               "TONDO_STREAM_LOG_TIMEOUT_S": "60"}  # fmt: skip
    else:
        with redis_server(folder) as running, redis.Redis.from_url(running.url) as client:
            client.config_set("requirepass", "a secret")
            (folder / "password").write_text("a secret\n")
            yield {"TONDO_STREAM_LOG": "redis", "TONDO_STREAM_REDIS_URL": running.url,
                   "TONDO_STREAM_REDIS_PASSWORD_FILE": str(folder / "password")}  # fmt: skip


@pytest.fixture
def environment(kept_by: dict[str, str], tmp_path: Path) -> dict[str, str]:
    """An installation's variables; its topics and keys are its own."""
    return kept_by | {"TONDO_HOME": str(tmp_path), "TONDO_STREAM_LOG_PREFIX": f"{tmp_path.name}."}


def write(path: Path, count: int) -> Path:
    """A CSV file of taps."""
    rows = [f"i{i},c{i % 4},2026-01-01T00:00Z,\n" for i in range(count)]
    path.write_text("id,card,at,known\n" + "".join(rows))
    return path


def test_files_go_through_the_log_of_the_settings(
    environment: dict[str, str], tmp_path: Path
) -> None:
    """Every row lands once, in this try and the next, and lies in the server, not in the home."""
    platform = Platform(load_settings(None, environment))
    done = ingest_stream(platform, TAPS, [write(tmp_path / "a.csv", 50)], False, lambda *_: None)
    assert (done["rows"], done["duplicates"]) == (50, 0)
    assert platform.lake().describe("lake.taps").rows == 50
    again = Platform(load_settings(None, environment))
    forced = ingest_stream(again, TAPS, [tmp_path / "a.csv"], True, lambda *_: None)
    assert (forced["rows"], forced["duplicates"]) == (0, 50)
    log = again.event_log("taps", 2)
    assert sum(log.end(partition) for partition in range(2)) == 100
    assert not list(platform.home.log.rglob("*.log"))


def test_pushed_events_stand_or_are_refused(environment: dict[str, str], tmp_path: Path) -> None:
    """They go to the server too; one that is away is never taken for one that has them."""
    platform = Platform(load_settings(None, environment))
    with platform.catalog_writer("a test") as catalog:
        catalog.write([Put(resource_from_definition(TAPS), 0)])
    taps = [{"id": f"i{i}", "card": f"c{i % 5}", "at": "2026-01-01T00:00Z"} for i in range(40)]
    pushed = EventIntake(platform).push("taps", orjson.dumps(taps), False)["partitions"]
    assert sum(part["events"] for part in pushed) == 40
    log = platform.event_log("taps", 2)
    assert [log.end(0), log.end(1)] == [part["events"] for part in pushed]
    away = {"TONDO_STREAM_KAFKA_SERVERS": "127.0.0.1:1", "TONDO_STREAM_LOG_TIMEOUT_S": "1",
            "TONDO_STREAM_REDIS_URL": "redis://127.0.0.1:1/0"}  # fmt: skip
    with pytest.raises(Unavailable) as told:
        EventIntake(Platform(load_settings(None, environment | away))).push(
            "taps", orjson.dumps(taps), False
        )
    assert "stream." in told.value.hint


def test_a_stream_stays_in_its_log(environment: dict[str, str], tmp_path: Path) -> None:
    """What was read of the embedded log says nothing about one that a server keeps."""
    embedded = Platform(load_settings(None, environment | {"TONDO_STREAM_LOG": "embedded"}))
    ingest_stream(embedded, TAPS, [write(tmp_path / "a.csv", 50)], False, lambda *_: None)
    moved = Platform(load_settings(None, environment))
    with pytest.raises(Conflict, match="has its events in another log: embedded, not"):
        ingest_stream(moved, TAPS, [write(tmp_path / "b.csv", 60)], False, lambda *_: None)
    assert moved.lake().describe("lake.taps").rows == 50


@pytest.mark.kafka
def test_a_lagging_broker_cannot_send_events_to_an_erased_topic(kafka, tmp_path, monkeypatch):
    environment = {"TONDO_HOME": str(tmp_path), "TONDO_STREAM_LOG": "kafka",
                   "TONDO_STREAM_KAFKA_SERVERS": kafka.servers, "TONDO_STREAM_LOG_TIMEOUT_S": "60",
                   "TONDO_STREAM_LOG_PREFIX": "lagging."}  # fmt: skip
    platform = Platform(load_settings(None, environment))
    with platform.catalog_writer("a test") as catalog:
        catalog.write([Put(resource_from_definition(TAPS), 0)])
    intake, rows = EventIntake(platform), [{"id": "a", "card": "c", "at": 1}]
    intake.append("taps", 0, rows)
    assert intake.erase("taps", 2, {0: [0]}) == 1
    with monkeypatch.context() as patch:
        patch.setattr(kafka_log, "open_topic", lambda connection, first_topic, *_: first_topic)
        with pytest.raises(Unavailable, match="an erasure replaced topic"):
            intake.append("taps", 0, rows)
    assert intake.append("taps", 0, rows) == 2
    for _ in range(2):  # the second call closes the log
        intake.let_go()
