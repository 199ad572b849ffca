"""With a database and an object storage, nodes agree, whatever is on their own disks."""

from __future__ import annotations

import asyncio
import gc
import os
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import create_autospec
from uuid import uuid4

import pytest

from tests.conftest import Tondo
from tests.servers.pgbouncer import Pooler
from tests.servers.postgres import PostgresServer
from tests.servers.storage import StorageServer
from tests.support.app.erasure_world import DEFINITIONS, KEY, fill, held, taps, write_csv
from tests.support.app.released_home import unpacked
from tests.support.logged import bare, kept
from tests.support.training import made_packages
from tests.unit.conftest import Exporter
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import resource_from_definition
from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.app.installation.compose import open_platform
from tondo.features.durations import HOUR
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.snapshots import CheckpointSnapshots
from tondo.features.system.storage import open_storage
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.prediction_logs.buffer import LOG_PREFIX
from tondo.serving.prediction_logs.lake_tables import LakePredictions
from tondo.serving.prediction_logs.spool import SpoolCommitter, SpoolSink
from tondo.training.artifacts import LocalArtifacts

Enter = Callable[[str], None]
LOG = f"{LOG_PREFIX}m"


@pytest.fixture
def enter(
    storage: StorageServer,
    postgres: PostgresServer,
    pooled: Callable[[str], Pooler],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> Enter:
    """Makes this process one of a node of the same installation, each with a disk of its own.

    They reach PostgreSQL through a pooler.
    """
    name = f"made{uuid4().hex}"
    for variable, value in storage.environment.items():
        monkeypatch.setenv(variable, value)
    monkeypatch.setenv("TONDO_STORAGE_URL", f"{storage.bucket(name)}/tondo/")
    postgres.database(name)
    monkeypatch.setenv("TONDO_STATE_URL", pooled("session").url_of(name))
    return lambda node: monkeypatch.setenv("TONDO_HOME", str(tmp_path / node))


def test_a_replica_serves_a_model_that_its_node_has_never_seen(
    enter: Enter, tmp_path: Path
) -> None:
    """The package is on the storage only; it is fetched by its digest."""
    root, digest = made_packages.store(tmp_path)
    enter("trainer")
    open_platform().artifacts().put(LocalArtifacts(root).path(digest))
    enter("server")
    wanted = DesiredModel("late", 1, "", digest, bytes=1)
    replica = create_replica(open_platform(), Exporter())
    (status,) = replica.set_models(DesiredState((wanted,)))
    assert (status.ready, status.reason) == (True, "")
    answer = asyncio.run(
        replica.predict("late", {"request": {"distance": 900.0, "hour": 12, "dest": "ORD"}})
    )
    assert answer["model"]["version"] == 1
    replica.close()


def test_what_one_node_did_another_one_finds(enter: Enter, tondo: Tondo, tmp_path: Path) -> None:
    """Definitions, data, models and the record of all changes."""
    enter("first")
    assert tondo("init", "shop").code == 0
    assert tondo("apply", "shop", "--yes").code == 0
    for name in ("orders", "returns"):
        assert tondo("features", "ingest", name, f"shop/data/{name}.csv").code == 0
    ran = tondo("train", "shop.returns", "--local", "-o", "json")
    assert ran.code == 0, ran.err
    tables = tondo("lake", "list", "-o", "json").data

    enter("second")
    assert tondo("lake", "list", "-o", "json").data == tables
    (version,) = tondo("models", "list", "-o", "json").data
    assert (version["family"], version["version"]) == ("shop.returns", 1)
    spine = ["--spine", "shop/data/orders.csv", "--time", "ordered_at", "--out", "scores.parquet"]
    ran = tondo("models", "predict", "shop.returns:1", *spine)
    assert ran.code == 0, ran.err
    checked = tondo("audit", "verify", "-o", "json").data
    assert {row["problem"] for row in checked} == {""}
    assert tondo("lake", "maintain").code == 0
    assert not list(tmp_path.glob("*/lake/**/*.parquet"))


def test_a_home_moves_to_servers_and_back(
    enter: Enter, tondo: Tondo, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A home of the first release has the same tables, models and changes there, and here again."""
    shop = unpacked(tmp_path)
    monkeypatch.chdir(shop)
    enter("shop/.tondo")
    servers = {name: os.environ[name] for name in ("TONDO_STATE_URL", "TONDO_STORAGE_URL")}

    def told() -> list[Any]:
        questions = (
            "lake list",
            "lake history lake.orders",
            "models list",
            "get FeatureView",
            "audit",
        )
        answers = [tondo(*question.split(), "-o", "json") for question in questions]
        assert not [answer.err for answer in answers if answer.code]
        *others, changes = [answer.data for answer in answers]
        return [*others, [change for change in changes if change["action"] != "transfer"]]

    for name in servers:
        monkeypatch.delenv(name)
    tondo("models", "label", "shop.returned", "team=eta")  # converts the registry
    tondo("keys", "create", "new")
    assert "not set" in tondo("transfer", "servers").err
    before = told()
    assert before[-1][-1]["action"] == "transfer failed"
    for name, value in servers.items():
        monkeypatch.setenv(name, value)
    ran = tondo("transfer", "servers")
    assert ran.code == 0, ran.err
    assert told() == before
    assert "no resources found" in tondo("transfer", "servers").err
    spine = ["--spine", "month-10.csv", "--time", "ordered_at", "--out", "scores.parquet"]
    assert tondo("models", "predict", "shop.returned:1", *spine).code == 0
    tondo("models", "label", "shop.returned", "team=zeta")
    after = told()
    assert tondo("transfer", "home").code == 0
    for name in servers:
        monkeypatch.delenv(name)
    assert told() == after
    assert {row["problem"] for row in tondo("audit", "verify", "-o", "json").data} == {""}


def test_older_snapshots_of_checkpoints_move_to_the_storage(enter: Enter, tmp_path: Path) -> None:
    """Release 0.1 kept them in the home, where other nodes no longer look."""
    enter("first")
    platform = open_platform()
    folder = platform.home.snapshots / "clicks" / "0"
    with Checkpoint(tmp_path / "checkpoint") as checkpoint:
        checkpoint.save(5, {"s": [(b"k", b"v")]})
        CheckpointSnapshots(folder, LocalArtifacts(folder)).take(checkpoint)
    assert platform.snapshots("clicks", 0).offset() == 5
    assert not folder.exists()
    enter("second")
    assert open_platform().snapshots("clicks", 0).offset() == 5


def test_what_killed_tasks_left_for_each_other_is_removed(enter: Enter) -> None:
    """Not what is younger than asked, because a task may still read it."""
    enter("first")
    platform = open_platform()
    exchange = open_storage(platform.settings.storage.url).at("exchange")
    exchange.write("join/part", b"rows")
    platform.clear_exchange(older_than=HOUR)
    assert exchange.read("join/part") == b"rows"
    for run in ("a-1", "a-10"):
        exchange.write(f"runs/{run}/share/{run}", b"rows")
    platform.clear_exchange(keep_run="a-1".__eq__)
    assert [*exchange.object_sizes()] == ["a-1"]
    platform.clear_exchange()
    assert exchange.found() == []


def platform_with_cards():
    platform = open_platform()
    with platform.catalog_writer("a test") as catalog:
        catalog.write([Put(resource_from_definition(each), 0) for each in DEFINITIONS])
    return platform


def predict(platform, *cards):
    for card in cards:
        SpoolSink(platform.home.spool).write(LOG, "c", kept(bare("r", {"card": card})))


def count_logged(platform):
    (table,) = (name for name in platform.lake().tables() if name.startswith(LOG))
    return platform.lake().describe(table).rows


def test_cleaning_a_backup_leaves_the_shared_lake_alone(enter, tondo, tmp_path, monkeypatch):
    """The lake has the backup's spooled predictions already, in a batch with another digest."""
    enter("home")
    platform = platform_with_cards()
    predict(platform, KEY, "c1")
    assert tondo("backup", tmp_path / "backups").code == 0
    predict(platform, "c2")
    erase = create_autospec(IcebergLake.erase, side_effect=IcebergLake.erase)
    monkeypatch.setattr(IcebergLake, "erase", erase)
    proof = tondo("features", "erase", "card", "--key", f"card={KEY}", "--yes", "-o", "json").data
    assert (proof["left"], [row["rows"] for row in proof["backups"]]) == ([], [1])
    assert count_logged(platform) == 2
    assert erase.call_count == 2, "once for each pass over the original"
    assert not list((tmp_path / "backups").rglob("*.records"))


def test_a_backup_from_before_a_transfer_is_cleaned(enter, tondo, tmp_path, monkeypatch):
    enter("home")
    with monkeypatch.context() as local:
        local.delenv("TONDO_STATE_URL")
        local.delenv("TONDO_STORAGE_URL")
        fill(platform_with_cards(), tondo, tmp_path)
        gc.collect()  # one process cannot open an LMDB file twice
        assert tondo("backup", tmp_path / "backups").code == 0
    assert tondo("transfer", "servers").code == 0
    shutil.rmtree(*(tmp_path / "home").glob("before-*"))
    assert held(tmp_path / "backups", KEY)
    proof = tondo("features", "erase", "card", "--key", f"card={KEY}", "--yes", "-o", "json").data
    assert (proof["left"], held(tmp_path / "backups", KEY)) == ([], [])


@pytest.mark.parametrize("was_committed", [True, False])
def test_a_restore_logs_each_prediction_once(was_committed, enter, tondo, tmp_path):
    enter("home")
    platform = platform_with_cards()
    predict(platform, "c1", "c2")
    assert tondo("backup", tmp_path / "backups").code == 0
    committer = SpoolCommitter(platform.home.spool, LakePredictions(platform.lake()))
    if was_committed:
        predict(platform, "c3")
        committer.commit()
    shutil.rmtree(platform.home.root)
    ran = tondo("restore", tmp_path / "backups", "--yes")
    assert ran.code == 0, ran.err
    committer.commit()
    assert count_logged(platform) == 2 + was_committed


@pytest.mark.parametrize("copy", ["backup", "unreachable backup", "former home"])
def test_a_copy_of_embedded_stores_beside_a_shared_lake_is_cleaned(copy, enter, tondo, tmp_path):
    """The lake is clean by then, so it no longer says which composite keys contain the card."""
    enter("home")
    fill(platform_with_cards(), tondo, tmp_path)
    path = write_csv(tmp_path / "more.csv", [taps("z", 1, KEY)[0] | {"shop": 77}])
    assert tondo("features", "ingest", "taps", path).code == 0
    assert tondo("features", "materialize", "by_pair").code == 0
    gc.collect()
    folder = tmp_path / "backups"
    assert tondo("backup", folder).code == 0

    def erase():
        gc.collect()
        return tondo("features", "erase", "card", "--key", f"card={KEY}", "--yes", "-o", "json")

    if copy == "unreachable backup":
        away = folder.rename(tmp_path / "away")
        erase()
        away.rename(folder)
    elif copy == "former home":
        folder = shutil.copytree(tmp_path / "home", tmp_path / "home.before-1")
        erase()
        enter(folder.name)
    assert held(folder, KEY)
    assert (erase().data["left"], held(folder, KEY)) == ([], [])


def test_a_copy_whose_keys_cannot_be_listed_is_reported(enter, tondo, tmp_path):
    """The erased key is too short for the final search, so nothing else would report it."""
    enter("home")
    platform_with_cards()
    path = write_csv(tmp_path / "taps.csv", taps("a", 6, "x" * 600))
    assert tondo("features", "ingest", "taps", path).code == 0
    assert tondo("features", "materialize", "by_pair").code == 0
    shutil.copytree(tmp_path / "home", tmp_path / "home.before-1")
    for home in ("home", "home.before-1"):
        gc.collect()
        enter(home)
        proof = tondo("features", "erase", "card", "--key", "card=c1", "--yes", "-o", "json").data
    assert any("by_pair has keys that are too long" in each for each in proof["left"])
