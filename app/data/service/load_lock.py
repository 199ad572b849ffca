"""Locks that serialize concurrent loads for quota and uniqueness checks."""

from __future__ import annotations

import fcntl
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext

from tondo.app.installation.compose import Platform
from tondo.app.quotas.service.storage import StorageQuota
from tondo.features.definitions.sources import Source


@contextmanager
def project_ingest_lock(quota: StorageQuota) -> Iterator[None]:
    """Serializes a project's loads. Hold this lock from the quota check until the commit."""
    with _file_lock(quota.platform, quota.project) if quota.quotas else nullcontext():
        yield


@contextmanager
def table_ingest_lock(platform: Platform, source: Source) -> Iterator[None]:
    """Serializes loads into a source's table if the source has event ids or unique columns."""
    with (
        _file_lock(platform, f"@{source.table}")
        if (source.event_id or source.unique_columns) and not source.at
        else nullcontext()
    ):
        yield


@contextmanager
def _file_lock(platform: Platform, name: str) -> Iterator[None]:
    folder = platform.home.run / "loads"
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / f"{name}.lock").open("a") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield
