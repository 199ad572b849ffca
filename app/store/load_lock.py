"""Lets a project with a data quota load one thing at a time, so that loads cannot share room."""

from __future__ import annotations

import fcntl
from collections.abc import Iterator
from contextlib import contextmanager

from tondo.app.store.storage_quota import StorageQuota


@contextmanager
def load_lock(quota: StorageQuota) -> Iterator[None]:
    """Waits for the project's other loads. Hold it from the check until the rows are stored."""
    if not quota.quotas:
        yield
        return
    folder = quota.platform.home.run / "loads"
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / f"{quota.project}.lock").open("a") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield
