"""Snapshots for outages: what is told while the store is out, and what is not."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.features.online_world import ASKED, CUT, LIFE, NAMES, VIEW, World, cells, plan
from tondo.features.durations import DAY, HOUR, MINUTE
from tondo.features.online.blocks import ServedBlock
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Version
from tondo.features.online.reader import FeatureReader
from tondo.features.online.served import Served
from tondo.serving.inputs.degradation import compute_degradation


class Outage(World):
    """A world with a snapshot of one entity, whose last event was an hour before it was taken."""

    def __init__(self) -> None:
        super().__init__()
        self.kept = MemoryStore()
        version = Version(self.version.view, 1, CUT, 1)
        self.kept.write_tail(version, cells([("a", 1.0, CUT - HOUR + 1), ("a", 3.0, CUT - 1)]))
        self.kept.publish(version)

    def with_snapshot(self, *members: Any, cache_us: int = 0, **options: Any) -> FeatureReader:
        """A reader that has the snapshot."""
        return FeatureReader(
            plan(*(members or (VIEW,)), **options), self.store, cache_us=cache_us, clock=self.clock,
            snapshot=self.kept,
        )  # fmt: skip

    def told(self, served: Served) -> dict[str, tuple[Any, str, str]]:
        """By feature its value, state and substitute."""
        return dict(zip(NAMES, zip(served.values, served.states, served.substitutes, strict=True),
                        strict=True))  # fmt: skip


def test_snapshot_values_are_as_of_the_snapshot_time() -> None:
    """Two hours later a window of one hour is what it was then, not empty; and that is told."""
    world = Outage()
    reader = world.with_snapshot()
    assert world.ask(reader).substitutes == ["none"] * 6
    world.store.silent = True
    world.clock.set(CUT + 2 * HOUR)
    served = world.ask(reader)
    told = world.told(served)
    assert told["sum"] == (2, "value", "snapshot")
    assert told["last"] == (3.0, "value", "snapshot")
    assert served.tiers["spent"] == ("snapshot", 2 * HOUR)
    degradation = compute_degradation(NAMES, ServedBlock.from_rows([served]))
    assert (degradation.level, degradation.snapshot) == (3, CUT)
    assert set(degradation.features.values()) == {"snapshot"}


def test_what_has_expired_since_stays_expired() -> None:
    """A feature past its own ttl is expired at every level."""
    world = Outage()
    world.store.silent = True
    world.clock.set(CUT + 6 * HOUR)
    assert world.told(world.ask(world.with_snapshot()))["last"][1] == "expired"


@pytest.mark.parametrize("allowed", [2 * HOUR, None])
def test_the_cache_comes_before_the_snapshot(allowed: int | None) -> None:
    """What the service still allows is younger; the snapshot never takes its place in the cache."""
    world = Outage()
    reader = world.with_snapshot(cache_us=LIFE, max_staleness=allowed)
    world.ask(reader)
    world.store.silent = True
    world.clock.advance(2 * LIFE)
    assert set(world.ask(reader).substitutes) == {"stale"}
    world.clock.advance(2 * HOUR)
    assert set(world.ask(reader).substitutes) == {"snapshot"}
    world.store.silent = False
    assert "snapshot" not in world.ask(reader).substitutes


def test_what_the_cache_still_has_is_a_younger_snapshot() -> None:
    """A service that allows nothing stale gets what was known a minute ago, not yesterday."""
    world = Outage()
    seen = CUT + HOUR - MINUTE
    world.stream([("a", 7.0, seen - 1)], 1, seen)
    reader = world.with_snapshot(cache_us=LIFE)
    world.ask(reader)
    world.store.silent = True
    world.clock.advance(2 * HOUR)
    served = world.ask(reader)
    told = world.told(served)
    assert told["last"] == (7.0, "value", "snapshot")
    assert told["sum"] == (2, "value", "snapshot"), "what its hour had in it when it was heard of"
    assert served.tiers["spent"] == ("snapshot", 2 * HOUR + MINUTE)


def test_a_snapshot_answers_for_its_week_and_its_views_alone() -> None:
    """Nothing from the future, nothing from long ago, nothing about a view that it has not."""
    world = Outage()
    world.store.silent = True
    for moment in (CUT - 1, CUT + 8 * DAY):
        world.clock.set(moment)
        assert set(world.ask(world.with_snapshot()).states) == {"error"}
    world.kept = MemoryStore()
    world.clock.set(CUT + HOUR)
    assert set(world.ask(world.with_snapshot()).states) == {"error"}


def test_an_entity_that_is_not_in_the_snapshot_is_absent() -> None:
    """As far as the snapshot knows, which is told; features made of it are told as well."""
    world = Outage()
    world.store.silent = True
    served = world.ask(world.with_snapshot(VIEW, ASKED), "nobody", limit=2.0)
    assert served.states[:2] == ["absent", "absent"]
    assert served.substitutes == ["snapshot"] * 7 + ["none"], "half of the limit is no feature"
