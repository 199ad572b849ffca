"""Helpers for observing Redis servers."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path


def folders_containing(root: Path, data: bytes) -> set[str]:
    """The subfolders, one per server, in which some file contains the data."""
    folders = set()
    for path in root.rglob("*"):
        with suppress(IsADirectoryError, FileNotFoundError):  # Redis deletes old files meanwhile
            if data in path.read_bytes():
                folders.add(path.relative_to(root).parts[0])
    return folders


def wait_for(is_done: Callable[[], bool]) -> None:
    """Returns once it is."""
    deadline = time.monotonic() + 60
    while not is_done():
        assert time.monotonic() < deadline
        threading.Event().wait(0.02)
