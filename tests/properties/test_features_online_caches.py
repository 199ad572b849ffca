"""No cached answer ever differs from what the store says for its version and position."""

from __future__ import annotations

import functools
from collections.abc import Callable

from hypothesis import given
from hypothesis import strategies as st

from tests.support.features.online_tiers import Tier
from tests.support.features.online_world import CUT, LIFE, VIEW, Store, cells, plan
from tondo.features.durations import HOUR, SECOND
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Head, Version
from tondo.features.online.reader import FeatureReader
from tondo.features.online.served import Position, Served
from tondo.features.online.store import Cell, OnlineStore
from tondo.features.online.tiers.breaker import GuardedReads
from tondo.features.online.tiers.cached import CachedReads, MemoryTier
from tondo.features.online.view_ids import view_id
from tondo.features.system.breaker import Breaker
from tondo.features.testing import ManualClock

PLAN = plan(VIEW)
OLDEST = 300 * SECOND
KEYS = ("a", "b", "nobody")


class Deployment:
    """Two replicas with an L1 each, a shared L2, one cache actor, and a store that goes on.

    Every event has its place in one log. A version's tail holds those before its cut, its head
    those after it, as far as the stream has come.
    """

    def __init__(self) -> None:
        self.clock, self.store = ManualClock(CUT), Store()
        self.events: list[tuple[str, float, int]] = []
        self.versions: list[Version] = []
        self.current: list[tuple[int, int]] = []
        self.l2, self.actor = Tier(self.clock), Tier(self.clock)
        below = GuardedReads(self.store, self.breaker(3))
        reads = self.cached(self.cached(below, self.actor, "actor"), self.l2, "L2")
        self.replicas = [
            FeatureReader(PLAN, reads, cache_us=LIFE, clock=self.clock) for _ in range(2)
        ]
        self.materialize()

    def breaker(self, failures: int) -> Breaker:
        """One that waits for its trials."""
        return Breaker(self.clock, failures=failures, beside=lambda work: work())

    def cached(self, below: GuardedReads | CachedReads, tier: MemoryTier, name: str) -> CachedReads:
        """A cache before what is below it."""
        breaker = self.breaker(1)
        return CachedReads(below, tier, self.clock, name=name, life_us=OLDEST, breaker=breaker)

    def materialize(self) -> None:
        """A new version, cut now, becomes current."""
        self.clock.advance(1)
        self.versions.append(
            Version(view_id(VIEW), len(self.versions) + 1, self.clock.now(), 1, len(self.events))
        )
        write(self.store, self.versions[-1], self.events, len(self.events))
        self.publish(-1)

    def publish(self, place: int) -> None:
        """A version becomes current, for the first time or again."""
        self.store.publish(self.versions[place])
        self.current.append((self.clock.now(), self.versions[place].number))

    def stream(self, key: str, value: float) -> None:
        """An event is appended, and in the heads of all versions at once."""
        self.clock.advance(1)
        self.events.append((key, value, self.clock.now()))
        self.clock.advance(1)
        for version in self.versions:
            write_head(self.store, version, self.events, len(self.events))

    def ask(self, replica: int, key: str) -> Served:
        """An answer, held to what the store says for its position."""
        now = self.clock.now()
        (served,) = self.replicas[replica].read([{"k": key}], [now])
        if "error" in served.states:
            assert set(served.states) == {"error"}
            return served
        position = served.positions["spent"]
        (right,) = self.frozen(position).read([{"k": key}], [now])
        assert (served.values, served.states) == (right.values, right.states)
        assert served.positions == right.positions
        assert 0 <= served.tiers["spent"][1] < OLDEST
        assert position.version in self.current_lately(now - OLDEST - SECOND)
        return served

    def current_lately(self, since: int) -> set[int]:
        """The versions that were current at some time since then."""
        ends = [at for at, _ in self.current[1:]] + [self.clock.now() + 1]
        return {number for (_, number), end in zip(self.current, ends, strict=True) if end > since}

    def frozen(self, position: Position) -> FeatureReader:
        """A reader without caches of a store that has stood still at a position."""
        version = self.versions[position.version - 1]
        store = MemoryStore()
        write(store, version, self.events, position.offsets[0])
        store.publish(version)
        return FeatureReader(PLAN, store, cache_us=0, clock=self.clock)


@functools.cache
def packed(*events: tuple[str, float, int]) -> list[Cell]:
    """Cells of these events."""
    return cells(list(events))


def write(
    store: OnlineStore, version: Version, events: list[tuple[str, float, int]], offset: int
) -> None:
    """A version whose head has come to an offset of the log; its ``snapshot`` is the tail's end.

    Each batch has found one more event of the past, so that no two versions say the same.
    """
    found_late = ("a", 100.0 * version.number, CUT - 1)
    store.write_tail(version, packed(*events[: version.snapshot], found_late))
    write_head(store, version, events, offset)


def write_head(
    store: OnlineStore, version: Version, events: list[tuple[str, float, int]], offset: int
) -> None:
    """All events since the cut that stand before an offset."""
    since = events[version.snapshot : offset]
    newest = max((at for _, _, at in since), default=None)
    store.write_head(version, 0, packed(*since), Head(offset, newest, newest or version.cut))


Step = Callable[[Deployment], object]


def silence(what: str, is_silent: bool) -> Step:
    """The store or a cache falls silent, or answers again."""
    return lambda deployment: setattr(getattr(deployment, what), "silent", is_silent)


passing = st.sampled_from([1, SECOND // 2, SECOND, 7 * SECOND, 55 * SECOND, 299 * SECOND, HOUR])
questions = st.tuples(st.integers(0, 1), st.sampled_from(KEYS))
steps = st.one_of(
    st.builds(lambda micros: lambda d: d.clock.advance(micros), passing),
    st.builds(lambda key, x: lambda d: d.stream(key, x), st.sampled_from("ab"), st.just(1.5)),
    st.just(Deployment.materialize),
    st.builds(lambda place: lambda d: d.publish(place % len(d.versions)), st.integers(0, 9)),
    st.builds(silence, st.sampled_from(["store", "l2", "actor"]), st.booleans()),
)


@given(st.lists(st.tuples(steps, questions), max_size=30))
def test_a_cached_answer_is_the_stores_for_its_position(
    script: list[tuple[Step, tuple[int, str]]],
) -> None:
    """In whatever order versions flip, lives end and servers fail; and all answer in the end."""
    deployment = Deployment()
    for step, question in script:
        step(deployment)
        deployment.clock.advance(1)
        deployment.ask(*question)
    for what in ("store", "l2", "actor"):
        silence(what, False)(deployment)
    for replica in (0, 1, 0, 1):
        deployment.clock.advance(SECOND)
        last = deployment.ask(replica, "a")
    assert "error" not in last.states
