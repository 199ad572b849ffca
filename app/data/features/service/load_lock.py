"""Locks that serialize concurrent loads for the checks of quotas and duplicates."""

from __future__ import annotations

from contextlib import AbstractContextManager, nullcontext

from tondo.app.governance.quotas import StorageQuota
from tondo.app.installation.home import Home
from tondo.features.definitions.sources import Source
from tondo.features.system.file_locks import file_lock


def project_ingest_lock(quota: StorageQuota) -> AbstractContextManager[object]:
    """Serializes a project's loads. Hold this lock from the quota check until the commit."""
    return _file_lock(quota.platform.home, quota.project) if quota.quotas else nullcontext()


def table_ingest_lock(home: Home, source: Source) -> AbstractContextManager[object]:
    """Serializes loads into a source's table, so that each is compared with those before it."""
    return _file_lock(home, f"@{source.table}")


def _file_lock(home: Home, name: str) -> AbstractContextManager[object]:
    folder = home.run / "loads"
    folder.mkdir(parents=True, exist_ok=True)
    return file_lock(folder / f"{name}.lock")
