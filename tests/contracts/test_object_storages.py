"""No storage keeps half of a file or loses a good one, whatever goes wrong while one is written."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from itertools import cycle
from pathlib import Path
from uuid import uuid4

import pytest

from tests.conftest import ROOT, Tondo
from tests.servers.azurite import AzureStorage
from tests.servers.faulty_storage import (
    BUSY,
    HELD,
    LOST,
    REFUSED,
    SLOW,
    FaultyStorage,
    faulty_storage,
)
from tests.servers.google_storage import GoogleStorage
from tests.servers.storage import StorageServer, storage_server
from tondo.features.errors import Unavailable
from tondo.features.system import lake_files
from tondo.features.system.storage import open_storage
from tondo.training.stored import LocalCopyCache, StoredFolders

pytestmark = pytest.mark.thorough

KINDS = {"s3": StorageServer, "azure": AzureStorage, "google": GoogleStorage}
LARGE = 12 << 20
"""More than each client sends at once."""


@pytest.fixture(scope="module", params=KINDS)
def server(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[StorageServer]:
    """A storage of each kind."""
    folder = tmp_path_factory.mktemp(request.param)
    with storage_server(folder, kind=KINDS[request.param]) as running:
        yield running


@pytest.fixture
def faulty(server: StorageServer, monkeypatch: pytest.MonkeyPatch) -> Iterator[FaultyStorage]:
    """The same storage for this process and its children, with the faults that a test sets."""
    monkeypatch.setitem(lake_files._URI_OPTIONS_BY_SCHEME, "gs", "?retry_limit_seconds=3")
    with faulty_storage(server, faults=[""]) as storage:
        for name, value in storage.environment(server).items():
            monkeypatch.setenv(name, value)
        yield storage


class Written:
    """What users have on a storage: backups, model packages, and a file that is replaced."""

    def __init__(self, url: str, home: Path, folder: Path, tondo: Tondo) -> None:
        self.url, self._tondo = url, tondo
        self._place = open_storage(url)
        self._file = home / "reports" / "large"
        self._file.parent.mkdir(parents=True)
        self._folder = folder

    def change(self, content: bytes) -> None:
        """Changes the file in the home that all of this is made of."""
        self._file.write_bytes(content * LARGE)

    def write(self) -> None:
        """Writes all of it."""
        ran = self._tondo("backup", self.url)
        assert ran.code == 0, ran.err
        self._packages().put(self._file, "x")
        self._place.replace("latest", self._file.read_bytes())

    def refuses(self) -> None:
        """Nothing can be written, and all of it says so."""
        ran = self._tondo("backup", self.url, "--keep", "1")
        assert (ran.code, "Hint" in ran.err) == (1, True), ran.err
        with pytest.raises(Unavailable):
            self._packages().put(self._file, "x")
        with pytest.raises(Unavailable):
            self._place.replace("latest", self._file.read_bytes())

    def has(self, content: bytes) -> None:
        """All of it is whole, and was made of that content."""
        assert self._packages().path("x").read_bytes() == content * LARGE
        assert self._place.read("latest") == content * LARGE
        ran = self._tondo("restore", self.url, "--yes")
        assert ran.code == 0, ran.err
        assert self._file.read_bytes() == content * LARGE

    def _packages(self) -> StoredFolders:
        near = LocalCopyCache(self._folder / uuid4().hex, 10 * LARGE)
        return StoredFolders(self._place.at("packages"), near)


@pytest.fixture
def written(
    server: StorageServer, faulty: FaultyStorage, tondo_home: Path, tmp_path: Path, tondo: Tondo
) -> Written:
    """All of it, written once."""
    made = Written(f"{server.bucket(f'b{uuid4().hex}')}/here", tondo_home, tmp_path, tondo)
    made.change(b"1")
    made.write()
    return made


def test_requests_that_fail_at_first_are_repeated(written: Written, faulty: FaultyStorage) -> None:
    """Only here, because Azure's client waits for a second before each repetition."""
    faulty.first_attempts = cycle((BUSY, LOST, SLOW))
    faulty.seen.clear()
    written.change(b"2")
    written.write()
    written.has(b"2")


@pytest.mark.parametrize("fault", [REFUSED, BUSY, LOST])
def test_a_write_that_fails_says_so_and_costs_nothing(
    written: Written, faulty: FaultyStorage, fault: str
) -> None:
    """The storage refuses it, is too busy, or loses the connection in the midst of the data."""
    written.change(b"2")
    faulty.writes = fault
    written.refuses()
    faulty.writes = ""
    written.has(b"1")
    written.change(b"3")
    written.write()
    written.has(b"3")


BACKUP = "from tondo.app.cli import run; run(['backup', sys.argv[1]])"
PACKAGE = """
from pathlib import Path
from tondo.training.stored import LocalCopyCache, StoredFolders
near = LocalCopyCache(Path(sys.argv[2]) / "killed", 1 << 30)
folders = StoredFolders(open_storage(sys.argv[1]).at("packages"), near)
folders.put(Path(sys.argv[2]) / "home" / "reports" / "large", "x")
"""
REPLACE = "open_storage(sys.argv[1]).replace('latest', b'2' * (12 << 20))"


@pytest.mark.parametrize("work", [BACKUP, PACKAGE, REPLACE], ids=["backup", "package", "replace"])
def test_a_writer_that_is_killed_costs_nothing(
    written: Written, faulty: FaultyStorage, tmp_path: Path, work: str
) -> None:
    """What it leaves is not taken for a file, and the next writer stores all of it."""
    written.change(b"2")
    faulty.writes = HELD
    program = f"import sys; from tondo.features.system.storage import open_storage\n{work}"
    command = [sys.executable, "-c", program, written.url, str(tmp_path)]
    with subprocess.Popen(command, cwd=ROOT, env={**os.environ, "PYTHONPATH": str(ROOT)}) as writer:
        assert faulty.held.wait(120)
        writer.kill()
    assert writer.returncode == -signal.SIGKILL
    faulty.writes = ""
    written.has(b"1")
    written.change(b"2")
    written.write()
    written.has(b"2")
