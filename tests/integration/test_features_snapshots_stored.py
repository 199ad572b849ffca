"""Snapshots of checkpoints on an object storage, for nodes without a common disk."""

from __future__ import annotations

from pathlib import Path

from tests.servers.storage import StorageServer
from tests.support.features.snapshots import found, saved
from tests.support.stored import new_folder
from tondo.features.stream.snapshots import CheckpointSnapshots, ObjectMarkerStore, is_snapshot_file
from tondo.training.artifacts import LocalArtifacts
from tondo.training.stored import LocalCopyCache, StoredArtifacts, StoredFolders


def test_snapshots_can_be_on_a_storage(tmp_path: Path, storage: StorageServer) -> None:
    """They hold the same, take over those of a folder, and keep two."""
    place, shared = new_folder(storage), tmp_path / "shared"
    snapshots = CheckpointSnapshots(shared, LocalArtifacts(shared))
    files = StoredFolders(place.at("files"), LocalCopyCache(tmp_path / "near", 1_000_000))
    distant = CheckpointSnapshots(
        tmp_path / "work", StoredArtifacts(files), ObjectMarkerStore(place.at("marks"))
    )
    saved(tmp_path / "a", snapshots, 5, 7)
    distant.copy_latest_from(snapshots)
    distant.copy_latest_from(snapshots)
    assert found(tmp_path / "b", distant) == (7, b"7", b"7")
    saved(tmp_path / "b", distant, 8, 9)
    distant.copy_latest_from(snapshots)
    assert found(tmp_path / "c", distant) == (9, b"9", b"9")
    assert len(place.at("marks").found()) == 2
    assert len({file.path.split("/")[-2] for file in place.at("files").found()}) == 2
    cached = {*tmp_path.glob("near/*/??/*")}
    assert [*map(is_snapshot_file, cached)] == [True, True]
    assert not is_snapshot_file(tmp_path)
    assert not is_snapshot_file(Path(__file__))
    unwanted = lambda space, key, value: key == b"k"  # noqa: E731
    assert distant.erase(unwanted, [b"k"]) == 2
    assert not any(path.exists() for path in cached)
    assert found(tmp_path / "d", distant) == (9, None, b"9")
