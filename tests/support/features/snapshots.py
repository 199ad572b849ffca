"""Saves and reads snapshots of stream checkpoints."""

from __future__ import annotations

from pathlib import Path

from tondo.features.stream.snapshots import CheckpointSnapshots, open_checkpoint


def saved(path: Path, snapshots: CheckpointSnapshots, *offsets: int) -> None:
    """Saves with each offset a cell that says it, and takes a snapshot each time."""
    with open_checkpoint(path, snapshots) as checkpoint:
        for offset in offsets:
            checkpoint.save(offset, {"s": [(b"k", b"%d" % offset)]}, {"m": b"%d" % offset})
            assert snapshots.take(checkpoint) == offset


def found(path: Path, snapshots: CheckpointSnapshots) -> tuple[int, bytes | None, bytes | None]:
    """What a worker begins with: offset, cell and meta."""
    with open_checkpoint(path, snapshots) as checkpoint:
        return checkpoint.offset(), checkpoint.get("s", [b"k"])[0], checkpoint.get_metadata("m")
