"""What every online store promises, kept by those that need no server."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.features.copy_contract import CopyContract
from tests.support.features.freshness_contract import FreshnessContract
from tests.support.features.online_promises import OnlineStorePromises
from tests.support.features.refresh_contract import RefreshContract
from tondo.features.online.lmdb import LmdbStore
from tondo.features.online.memory import MemoryStore
from tondo.features.online.store import OnlineStore


@pytest.fixture(params=["memory", "lmdb"])
def store(request: pytest.FixtureRequest, tmp_path: Path) -> OnlineStore:
    """Each implementation in turn, empty."""
    made: dict[str, Callable[[], OnlineStore]] = {
        "memory": MemoryStore,
        "lmdb": lambda: LmdbStore(tmp_path / "online"),
    }
    return made[request.param]()


class TestEmbeddedStores(OnlineStorePromises, RefreshContract, CopyContract, FreshnessContract):
    """The store in memory and the one in LMDB files."""
