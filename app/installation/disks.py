"""Whether a folder is on a local disk, or on one that machines share."""

from __future__ import annotations

from pathlib import Path

import psutil

_LOCAL = (
    "apfs", "bcachefs", "btrfs", "ext2", "ext3", "ext4", "f2fs", "fuseblk", "hfs", "jfs",
    "overlay", "ramfs", "reiserfs", "tmpfs", "ufs", "xfs", "zfs",
)  # fmt: skip


def is_shared(folder: Path) -> bool:
    """Whether other machines may use the folder's disk; true for an unknown file system."""
    place, disk = folder.resolve(), ("", "")
    for mounted in psutil.disk_partitions(all=True):
        # Of two file systems mounted at one place, the later is visible.
        if place.is_relative_to(mounted.mountpoint) and len(mounted.mountpoint) >= len(disk[0]):
            disk = mounted.mountpoint, mounted.fstype
    return disk[1] not in _LOCAL
