"""Places on servers for what is usually on a disk."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from uuid import uuid4

import pytest

from tests.servers.pgbouncer import Pooler
from tests.servers.postgres import PostgresServer
from tests.servers.storage import StorageServer
from tondo.features.offline.tables.lake_location import LakeLocation


@pytest.fixture
def place_on_servers(
    storage: StorageServer,
    postgres: PostgresServer,
    pooled: Callable[[str], Pooler],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> LakeLocation:
    """An empty place for a lake: its tables in an object storage, its catalog in PostgreSQL.

    A pooler gives each transaction any session, which is the least that a server promises.
    """
    for name, value in storage.environment.items():
        monkeypatch.setenv(name, value)
    name = f"lake{uuid4().hex}"
    postgres.database(name)
    url = pooled("transaction").url_of(name).replace("postgresql://", "postgresql+psycopg://")
    return LakeLocation(tmp_path / "node", f"{storage.bucket(name)}/here", url)
