"""The artifact store keeps exactly what it was given, or says that it could not."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.stored import new_folders
from tondo.features.durations import MINUTE, SECOND
from tondo.features.errors import BadInput, DamagedData, NotFound, Unavailable
from tondo.training.artifacts import ArtifactStore, LocalArtifacts
from tondo.training.package import tree_digest
from tondo.training.stored import StoredArtifacts


@pytest.fixture(
    params=[
        "local",
        pytest.param("stored", marks=pytest.mark.thorough),
        pytest.param("stored on a bad day", marks=pytest.mark.thorough),
    ]
)
def store(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[ArtifactStore]:
    """Each implementation, empty."""
    if request.param == "local":
        yield LocalArtifacts(tmp_path / "artifacts")
        return
    server, is_faulty = request.getfixturevalue("storage"), request.param != "stored"
    with new_folders(server, tmp_path / "near", faulty=is_faulty) as folders:
        yield StoredArtifacts(folders)


def folder_of(path: Path, files: dict[str, bytes]) -> Path:
    for name, content in files.items():
        (path / name).parent.mkdir(parents=True, exist_ok=True)
        (path / name).write_bytes(content)
    return path


def test_files_and_folders_come_back_by_their_digest(store: ArtifactStore, tmp_path: Path) -> None:
    """What is stored lies, byte for byte, where its digest says."""
    folder = folder_of(tmp_path / "in", {"a": b"1", "deep/b": b"2"})
    digest, single = store.put(folder), store.put(folder / "a")
    assert digest == tree_digest(folder)
    assert (store.path(digest) / "deep" / "b").read_bytes() == b"2"
    assert store.path(single).read_bytes() == b"1"


def test_storing_twice_is_nothing_new(store: ArtifactStore, tmp_path: Path) -> None:
    """The same content has one place, whatever it is called."""
    first = store.put(folder_of(tmp_path / "x", {"a": b"1"}))
    assert store.put(folder_of(tmp_path / "y", {"a": b"1"})) == first


def test_names_are_part_of_a_folders_content(tmp_path: Path) -> None:
    """A renamed file is another folder."""
    one, two = folder_of(tmp_path / "x", {"a": b"1"}), folder_of(tmp_path / "y", {"b": b"1"})
    assert tree_digest(one) != tree_digest(two)


@pytest.mark.parametrize("damage", ["flip", "drop", "add"])
def test_damage_is_noticed_before_anything_is_read(tmp_path: Path, damage: str) -> None:
    """A flipped byte, a lost file and an extra file are damaged data with a hint."""
    store = LocalArtifacts(tmp_path / "artifacts")
    digest = store.put(folder_of(tmp_path / "in", {"a": b"12345", "b": b"x"}))
    place = store.path(digest)
    if damage == "flip":
        (place / "a").write_bytes(b"12845")
    elif damage == "drop":
        (place / "b").unlink()
    else:
        (place / "c").write_bytes(b"")
    with pytest.raises(DamagedData, match="Hint"):
        store.path(digest)


def test_unknown_and_malformed_digests_are_told_apart(store: ArtifactStore) -> None:
    """A digest that is not here is not found; what is no digest is bad input."""
    with pytest.raises(NotFound):
        store.path("0" * 64)
    with pytest.raises(BadInput):
        store.path("../../etc")
    assert "0" * 64 not in store


def test_a_store_that_cannot_write_leaves_nothing(tmp_path: Path) -> None:
    """Where nothing can be written the error says so, and no half artifact stays."""
    blocked = tmp_path / "artifacts"
    blocked.mkdir()
    (blocked / "sha256").write_bytes(b"a file where the folder should be")
    source = folder_of(tmp_path / "in", {"a": b"1"})
    with pytest.raises(Unavailable, match="No partial copy"):
        LocalArtifacts(blocked).put(source)
    assert [p.name for p in blocked.iterdir()] == ["sha256"]


def test_nothing_temporary_is_left(store: ArtifactStore, tmp_path: Path) -> None:
    """After a store there is the artifact and nothing else on this disk."""
    digest = store.put(folder_of(tmp_path / "in", {"a": b"1"}))
    (root,) = tmp_path.glob("*/sha256")
    assert [p.name for p in root.iterdir()] == [digest[:2]]


def test_what_is_removed_is_gone_as_a_whole(store: ArtifactStore, tmp_path: Path) -> None:
    """An artifact can be removed and stored again; what was stored since then stays."""
    folder = folder_of(tmp_path / "in", {"a": b"12", "deep/b": b"345"})
    digest, now = store.put(folder), time.time_ns() // 1_000
    assert store.size(digest) == 5
    assert not store.remove(digest, now - MINUTE)
    assert store.path(digest).exists()
    assert store.remove(digest, now + MINUTE)
    assert digest not in store
    assert store.size(digest) == 0
    assert store.put(folder) == digest
    assert digest in store


def test_nothing_of_a_removed_artifact_is_left(tmp_path: Path) -> None:
    """No file; and what was stored again meanwhile is not old."""
    store = LocalArtifacts(tmp_path / "artifacts")
    folder = folder_of(tmp_path / "in", {"a": b"12", "deep/b": b"345"})
    digest = store.put(folder)
    before = time.time_ns() // 1_000 - SECOND
    os.utime(store.path(digest), (0, 0))
    store.put(folder)
    assert not store.remove(digest, before)
    os.utime(store.path(digest), (0, 0))
    assert store.remove(digest, before)
    assert [path.name for path in (tmp_path / "artifacts").rglob("?*") if path.is_file()] == []
