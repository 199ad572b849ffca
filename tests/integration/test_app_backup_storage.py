"""Backups on an object storage: each file once, and found by the address of the command."""

from __future__ import annotations

import shutil
import uuid
from pathlib import Path

import pytest

from tests.conftest import Tondo
from tests.servers.storage import StorageServer
from tests.support.app.backup import labels, shop
from tests.support.app.erasure_fixtures import ERASE, before, platform
from tests.support.app.erasure_world import KEY, held
from tondo.app.cluster.backup.service.copying import read_digests
from tondo.app.cluster.backup.service.object_storage import download_backup
from tondo.app.installation.compose import Platform
from tondo.features.system.storage import open_storage

__all__ = ["before", "platform", "shop"]  # fixtures


@pytest.fixture
def bucket(storage: StorageServer, monkeypatch: pytest.MonkeyPatch) -> str:
    """The address of an empty folder on an object storage."""
    for name, value in storage.environment.items():
        monkeypatch.setenv(name, value)
    return f"{storage.bucket(f'backups-{uuid.uuid4()}')}/shop"


def test_a_storage_keeps_backups(shop: Path, tondo: Tondo, bucket: str) -> None:
    """Each file once; what only removed backups had goes with them."""
    home = shop / ".tondo"
    (shop / "..tondo.backup" / "left by a killed one").mkdir(parents=True)
    first = tondo("backup", bucket)
    assert (first.code, first.out.startswith(f"{bucket}/2")) == (0, True)
    (home / "reports").mkdir(exist_ok=True)
    (home / "reports" / "one.txt").write_text("only in the second")
    second = tondo("backup", bucket, "--keep", "2").out.partition(": ")[0]
    stored = open_storage(bucket)
    before = {file.base_name: file.size for file in stored.at("files").found()}
    (home / "reports" / "one.txt").unlink()
    tondo("models", "label", "shop.returned", "team=eta")
    assert tondo("backup", f"{bucket}/", "--keep", "1").code == 0
    gone = before.keys() - {file.base_name for file in stored.at("files").found()}
    assert len("only in the second") in {before[digest] for digest in gone}
    assert "no backup found in" in tondo("restore", second).err
    shutil.rmtree(home)
    assert "nothing to back up" in tondo("backup", bucket).err
    assert not home.exists()
    assert tondo("restore", bucket, "--yes").code == 0
    assert labels(tondo) == {"team": "eta"}
    assert {row["problem"] for row in tondo("audit", "verify", "-o", "json").data} == {""}
    assert [path.name for path in shop.glob(".*tondo*")] == [".tondo"]


def test_an_earlier_backup_on_a_storage_is_found_by_its_address(
    shop: Path, tondo: Tondo, bucket: str
) -> None:
    """As the command that made it named it; a damaged one changes nothing."""
    first = tondo("backup", bucket).out.partition(": ")[0]
    tondo("models", "label", "shop.returned", "team=eta")
    tondo("backup", bucket)
    assert tondo("restore", first).code == 0
    assert labels(tondo) == {}
    whole = open_storage(bucket)
    whole.remove(f"{first.rpartition('/')[2]}/SHA256SUMS")
    assert "is missing SHA256SUMS" in tondo("restore", first).err
    first, stored = bucket, whole.at("files")
    stored.remove(max(stored.found(), key=lambda file: file.size).base_name)
    ran = tondo("restore", first)
    assert (ran.code, "differs from what was backed up" in ran.err) == (1, True)
    assert labels(tondo) == {}


def test_an_erasure_reaches_backups_on_a_storage(
    platform: Platform, tondo: Tondo, bucket: str
) -> None:
    """Each has new files without the key, and the former ones are gone."""
    made = [tondo("backup", bucket).out.partition(": ")[0] for _ in range(2)]
    ran = tondo(*ERASE)
    assert ran.data["complete"], ran.err
    assert [(row["backup"], row["rows"] > 0, row["left"]) for row in ran.data["backups"]] == [
        (backup, True, "") for backup in made
    ]
    needed = set[str]()
    for backup in made:
        with download_backup(platform, backup, lambda *_: None) as folder:
            assert held(folder, KEY) == []
            needed |= {*read_digests(folder).values()}
    assert {file.base_name for file in open_storage(bucket).at("files").found()} == needed
    assert tondo("restore", made[0]).code == 0
