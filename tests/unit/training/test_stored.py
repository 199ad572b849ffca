"""Each node has verified copies of what is on object storage, and nobody reads half of anything."""

from __future__ import annotations

import hashlib
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from tests.conftest import ROOT
from tests.servers.storage import storage_server
from tests.support.stored import new_folder
from tondo.features.durations import DAY, HOUR
from tondo.features.errors import DamagedData, NotFound, Unavailable
from tondo.features.system.storage import Storage, open_storage
from tondo.training.artifacts import LocalArtifacts
from tondo.training.package import tree_digest
from tondo.training.stored import LocalCopyCache, StoredFolders


@pytest.fixture
def place(storage: Any) -> Storage:
    """An empty folder on the storage."""
    return new_folder(storage)


def node(place: Storage, near: Path, most_bytes: int = 1_000_000) -> StoredFolders:
    """The same folders, as a node sees them whose own disk has ``near``."""
    return StoredFolders(place, LocalCopyCache(near, most_bytes))


def made(path: Path, content: str) -> Path:
    """A folder with that content in two files."""
    (path / "deep").mkdir(parents=True, exist_ok=True)
    (path / "a").write_text(content)
    (path / "deep" / "b").write_text(content)
    return path


def test_another_node_gets_it_by_name_and_then_needs_no_storage(
    place: Storage, tmp_path: Path
) -> None:
    """What one node has stored, the next one downloads once; by its digest it asks nobody."""
    digest = node(place, tmp_path / "one").put(made(tmp_path / "in", "1"), "x")
    other = node(place, tmp_path / "two")
    assert tree_digest(other.path("x")) == digest
    place.remove("x")
    assert (other.path("x", digest) / "deep" / "b").read_text() == "1"
    with pytest.raises(NotFound):
        other.path("x")


def test_a_damaged_copy_is_fetched_again(place: Storage, tmp_path: Path) -> None:
    """A node mends its own copy; if the storage itself is damaged, that is said."""
    folders = node(place, tmp_path / "near")
    digest = folders.put(made(tmp_path / "in", "1"), "x")
    (folders.path("x") / "a").write_text("2")
    assert tree_digest(folders.path("x")) == digest
    file = next(f.path for f in place.found() if f.base_name == "a")
    place.write(file.removeprefix(f"{place.root}/"), b"2")
    with pytest.raises(DamagedData, match="Hint"):
        node(place, tmp_path / "other").path("x")


def test_half_of_a_folder_is_none(place: Storage, tmp_path: Path) -> None:
    """Whoever dies while storing leaves files that nobody sees, and that go later."""
    folders, before = node(place, tmp_path / "near"), time.time_ns() // 1_000
    place.at("x").upload(made(tmp_path / "in", "1"), "half")
    assert "x" not in folders
    assert folders.names() == []
    with pytest.raises(NotFound):
        folders.path("x")
    folders.put(made(tmp_path / "in", "2"), "x")
    assert (folders.path("x") / "a").read_text() == "2"
    assert folders.remove("x", before + HOUR)
    assert {file.path.split("/")[3] for file in place.found()} == {"half"}
    folders.remove("x", before + 2 * DAY)
    assert place.found() == []


def test_what_is_stored_anew_takes_the_place_of_the_old(place: Storage, tmp_path: Path) -> None:
    """Of a name there is one content, the last; others are not touched."""
    folders = node(place, tmp_path / "near")
    folders.put(made(tmp_path / "in", "1"), "x")
    folders.put(made(tmp_path / "in", "1"), "y")
    folders.put(made(tmp_path / "in", "22"), "x")
    assert folders.listing("x")["bytes"] == 4
    assert folders.names() == ["x", "y"]
    assert len(place.found()) == 6
    folders.keep_only(["y"])
    assert folders.names() == ["y"]


@pytest.mark.thorough
def test_a_storage_that_is_gone_is_told(tmp_path: Path) -> None:
    """A node goes on with its copies; everything else is unavailable, with a hint."""
    with storage_server(tmp_path) as server:
        folders = node(new_folder(server), tmp_path / "near")
        digest = folders.put(made(tmp_path / "in", "1"), "x")
    assert (folders.path("x", digest) / "a").read_text() == "1"
    with pytest.raises(Unavailable, match="Hint"):
        folders.put(made(tmp_path / "in", "2"), "y")


def test_an_address_that_is_none_is_refused() -> None:
    """With the setting that has it."""
    with pytest.raises(Unavailable, match=r"storage\.url"):
        open_storage("s4://bucket")


def copy_of(near: LocalCopyCache, text: str) -> Path:
    """The node's copy of a file with that text."""
    digest = hashlib.sha256(text.encode()).hexdigest()
    return near.path(digest, lambda place: place.write_text(text))


USER = """
import sys
from pathlib import Path
from tests.unit.training.test_stored import copy_of
from tondo.training.stored import LocalCopyCache
print(copy_of(LocalCopyCache(Path(sys.argv[1]), 10), "by another"), flush=True)
sys.stdin.read()
"""


@pytest.mark.thorough
def test_copies_leave_when_nobody_uses_them(tmp_path: Path) -> None:
    """More than fit stay while processes have them; then those that were used first go."""
    command = [sys.executable, "-c", USER, str(tmp_path)]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    near = LocalCopyCache(tmp_path, 10)
    with subprocess.Popen(command, cwd=ROOT, **pipes) as user:  # type: ignore[call-overload]
        theirs = Path(user.stdout.readline().strip())
        mine = copy_of(near, "my own")
        assert theirs.read_text() == "by another"
        user.stdin.close()
    assert copy_of(near, "my other").exists()
    assert mine.exists()
    assert not theirs.exists()


@pytest.mark.usefixtures("nfs")
def test_copies_leave_on_nfs_too(tmp_path: Path) -> None:
    """That which nobody holds makes room for another one."""
    earlier = LocalArtifacts(tmp_path).place("ab" * 32)
    earlier.parent.mkdir(parents=True)
    earlier.write_text("of a process that has ended")
    assert copy_of(LocalCopyCache(tmp_path, 10), "my own").exists()
    assert not earlier.exists()


def test_two_that_fetch_the_same_do_not_harm_each_other(tmp_path: Path) -> None:
    """Both get it, though both were writing at the same time."""
    near, both = LocalCopyCache(tmp_path, 10), threading.Barrier(2, timeout=5)

    def fetch(place: Path) -> None:
        with suppress(threading.BrokenBarrierError):  # one fetched it again, alone
            both.wait()
        place.write_text("x")

    digest = hashlib.sha256(b"x").hexdigest()
    with ThreadPoolExecutor(2) as threads:
        found = [threads.submit(near.path, digest, fetch) for _ in range(2)]
        assert [future.result().read_text() for future in found] == ["x", "x"]
