"""Detects whether a folder is on a local or shared file system."""

from __future__ import annotations

from pathlib import Path

import psutil

_LOCAL_FILE_SYSTEMS = (
    "apfs", "bcachefs", "btrfs", "ext2", "ext3", "ext4", "f2fs", "fuseblk", "hfs", "jfs",
    "overlay", "ramfs", "reiserfs", "tmpfs", "ufs", "xfs", "zfs",
)  # fmt: skip


def is_shared(folder: Path) -> bool:
    """Returns whether a folder may be on a network file system. Unknown types count as shared."""
    path, closest_mount = folder.resolve(), ("", "")
    for mount in psutil.disk_partitions(all=True):
        # If two file systems share a mount point, the later mount hides the earlier one.
        if path.is_relative_to(mount.mountpoint) and len(mount.mountpoint) >= len(closest_mount[0]):
            closest_mount = mount.mountpoint, mount.fstype
    return closest_mount[1] not in _LOCAL_FILE_SYSTEMS
