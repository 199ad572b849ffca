"""Measures or kills a process together with all its descendants."""

from __future__ import annotations

from contextlib import suppress

import psutil


def tree_resident_bytes(root: psutil.Process) -> int:
    """Returns the resident memory of a process tree in bytes, or 0 if the root has exited."""
    total_bytes = 0
    with suppress(psutil.Error):
        for process in (root, *root.children(recursive=True)):
            with suppress(psutil.Error):
                total_bytes += process.memory_info().rss
    return total_bytes


def kill_tree(root: psutil.Process) -> None:
    """Kills a process and its descendants, children before their parents."""
    with suppress(psutil.NoSuchProcess):
        for process in (*reversed(root.children(recursive=True)), root):
            with suppress(psutil.NoSuchProcess):
                process.kill()
