"""What every online store promises, kept through two caches once the lives in them are over."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest
from hypothesis import given

from tests.support.features.online_promises import OnlineStorePromises
from tests.support.features.online_scripts import Script, run_beside, scripts
from tondo.features.durations import SECOND
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Version
from tondo.features.online.store import OnlineReads, OnlineStore
from tondo.features.online.tiers.cached import CachedReads, MemoryTier
from tondo.features.testing import ManualClock

LIFE = 300 * SECOND


class PatientStore:
    """A store in memory, read through caches; the longest life in them passes with each change."""

    def __init__(self) -> None:
        self._store, self._clock = MemoryStore(), ManualClock()
        self._reads: OnlineReads = self._store
        for name in ("actor", "L2"):
            tier = MemoryTier(self._clock)
            self._reads = CachedReads(self._reads, tier, self._clock, name=name, life_us=LIFE)

    def __getattr__(self, name: str) -> Any:
        def call(*given: Any) -> Any:
            """As in memory."""
            try:
                return getattr(self._store, name)(*given)
            finally:
                self._clock.advance(LIFE)

        return call

    def versions(self, view: str) -> tuple[Version, ...]:
        """Through the caches."""
        return self._reads.versions(view)

    def read(self, entities: Sequence[tuple[str, bytes]], at: int) -> list[EntityCells]:
        """Through the caches."""
        return [answer for answer in self._reads.read(entities, at) if answer is not None]


@pytest.fixture
def store() -> OnlineStore:
    """An empty one."""
    return PatientStore()


class TestCaches(OnlineStorePromises):
    """The promises of every store."""


@given(scripts)
def test_two_stores_one_behaviour(script: Script) -> None:
    """Same answers and errors as without caches, also the second time, when they come from them."""
    store = PatientStore()
    run_beside(script, MemoryStore(), store, store)
