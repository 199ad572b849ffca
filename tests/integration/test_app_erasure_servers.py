"""``tondo features erase`` where servers keep the log and the online store."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from tests.servers.redis import RedisServer, redis_server
from tests.support.app.erasure_world import (
    BY_SHOP,
    DEFINITIONS,
    KEY,
    TAPS,
    fill,
    held,
    joined,
    values_of,
)
from tests.support.app.installation import assert_eventually
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import resource_from_definition
from tondo.app.errors import Unavailable
from tondo.app.installation.compose import Platform, open_platform
from tondo.features import FeatureView, col, last

Tondo = Callable[..., Any]
ERASE = ("features", "erase", "card", "--yes", "-o", "json", "--key")


@pytest.fixture
def online(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[RedisServer]:
    """A Redis that keeps the online store, and in one case the log."""
    folder = tmp_path / "redis"
    folder.mkdir()
    with redis_server(folder) as running:
        monkeypatch.setenv("TONDO_ONLINE_STORE", "redis")
        monkeypatch.setenv("TONDO_ONLINE_REDIS_URL", running.url)
        yield running


def filled(tondo: Tondo, folder: Path) -> Platform:
    """An installation by the variables that holds the key wherever it can be."""
    made = open_platform(None)
    with made.catalog_writer("a test") as catalog:
        catalog.write([Put(resource_from_definition(one), 0) for one in DEFINITIONS])
    fill(made, tondo, folder)
    return made


@pytest.mark.parametrize(
    "log",
    [
        pytest.param("redis", marks=pytest.mark.redis),
        pytest.param("kafka", marks=[pytest.mark.kafka, pytest.mark.redis]),
    ],
)
def test_a_key_is_on_no_server_afterwards(
    log: str, online: RedisServer, tondo_home: Path, tondo: Tondo, tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest,
) -> None:  # fmt: skip
    """Neither in the home nor in what the servers have on their disks; others notice nothing."""
    folders = [online.process.log.parent]
    monkeypatch.setenv("TONDO_STREAM_LOG", log)
    monkeypatch.setenv("TONDO_STREAM_LOG_TIMEOUT_S", "60")
    monkeypatch.setenv("TONDO_STREAM_REDIS_URL", online.url)
    if log == "kafka":
        kafka = request.getfixturevalue("kafka")
        monkeypatch.setenv("TONDO_STREAM_KAFKA_SERVERS", kafka.servers)
        folders.append(kafka.process.log.parent)
    made = filled(tondo, tmp_path)
    assert not made.home.online.exists()
    assert all(held(folder, KEY) for folder in folders)
    before = values_of(made, "c0", "c1", "c3"), joined(made, tmp_path / "before.parquet")
    ran = tondo(*ERASE, f"card={KEY}")
    assert ran.code == 0, ran.err + ran.out
    proof = ran.data
    assert (proof["complete"], proof["lookedAgain"]["rows"]) == (True, 0)
    removed = {place["kind"] for place in proof["places"] if place["rows"]}
    assert {"online", "event log", "lake table"} <= removed
    assert proof["remains"]
    assert held(made.home.root, KEY) == []

    def is_gone() -> bool:
        with suppress(FileNotFoundError):  # Kafka removes files after it has said so
            return not any(held(folder, KEY) for folder in folders)
        return False

    assert_eventually(is_gone, 120, "no server has the key on its disk")
    after = values_of(made, "c0", "c1", "c3"), joined(made, tmp_path / "after.parquet")
    assert after == before
    assert tondo(*ERASE, f"card={KEY}").data["nothingToDo"]
    assert "remains: " in tondo("features", "erase", "card", "--key", "card=c3", "--yes").out


@pytest.mark.redis
def test_a_server_that_is_down_stops_an_erasure(
    online: RedisServer, tondo_home: Path, tondo: Tondo, tmp_path: Path
) -> None:
    """It ends with 1 and a hint, nothing is called done; once the server is back it is finished."""
    made = filled(tondo, tmp_path)
    online.process.kill()
    ran = tondo(*ERASE, f"card={KEY}")
    assert ran.code == 1
    assert "Hint" in ran.err
    with pytest.raises(Unavailable):
        made.online().views()
    online.start()
    proof = tondo(*ERASE, f"card={KEY}").data
    assert (proof["complete"], held(made.home.root, KEY)) == (True, [])


@pytest.mark.redis
def test_cleaning_a_backup_leaves_the_server_alone(
    online: RedisServer, tondo_home: Path, tondo: Tondo, tmp_path: Path
) -> None:
    """The backup's rows name the shops whose cells have just been rebuilt on the server."""
    made, shop = filled(tondo, tmp_path), BY_SHOP.entity
    view = FeatureView("latest", entity=shop, source=TAPS, features={"card": last(col("card"))})
    with made.catalog_writer("a test") as catalog:
        catalog.write([Put(resource_from_definition(each), 0) for each in (shop, view)])
    assert tondo("features", "materialize", "latest").code == 0
    assert tondo("backup", tmp_path / "backups").code == 0
    (keys := tmp_path / "keys.csv").write_text("\n".join(["card", KEY, *map(str, range(1_200))]))
    proof = tondo(*ERASE[:-1], "--keys", keys).data
    assert (proof["left"], proof["rebuiltViews"]) == ([], ["latest"])
    result = tondo("features", "get", "latest:*", "--key", "shop=0", "-o", "json")
    assert result.data["values"] == {"latest__card": "c0"}


@pytest.mark.redis
def test_a_backup_from_before_the_log_moved_to_a_server_is_cleaned(
    online, tondo_home, tondo, tmp_path, monkeypatch
):
    home, backups = filled(tondo, tmp_path).home, tmp_path / "backups"
    assert tondo("backup", backups).code == 0
    assert any("/home/log/" in path for path in held(backups, KEY))
    for folder in (home.log, home.stream, home.snapshots):
        shutil.rmtree(folder)
    monkeypatch.setenv("TONDO_STREAM_LOG", "redis")
    monkeypatch.setenv("TONDO_STREAM_REDIS_URL", online.url)
    proof = tondo(*ERASE, f"card={KEY}").data
    assert (proof["left"], held(backups, KEY)) == ([], [])
