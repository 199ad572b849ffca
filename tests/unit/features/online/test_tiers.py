"""Shared caches one by one: what they keep, for how long, and what they do about silence."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.features.online_promises import FIRST, VIEW, published
from tests.support.features.online_promises import SECOND as NEXT
from tests.support.features.online_tiers import Tier
from tests.support.features.online_world import VIEW as VIEW_READ
from tests.support.features.online_world import Store, World, plan
from tondo.features.durations import MILLISECOND, SECOND
from tondo.features.errors import DamagedData, Unavailable
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Head, Version
from tondo.features.online.reader import FeatureReader
from tondo.features.online.tiers.breaker import GuardedReads
from tondo.features.online.tiers.cached import (
    CachedReads,
    MemoryTier,
    SingleFlight,
    _wait_for_fetch,
    cache_key,
    pack_result,
    unpack_result,
)
from tondo.features.system.breaker import Breaker
from tondo.features.system.clock import SystemClock
from tondo.features.system.deadline import Deadline, set_deadline
from tondo.features.testing import ManualClock

LIFE = 300 * SECOND


class Cached:
    """A store with one entity behind one cache; trials of a breaker are done at once."""

    def __init__(self) -> None:
        self.clock, self.store = ManualClock(), Store()
        published(self.store, FIRST)
        self.tier = Tier(self.clock)
        guarded = GuardedReads(self.store, self.breaker(failures=3))
        self.reads = CachedReads(
            guarded, self.tier, self.clock, name="L2", life_us=LIFE, breaker=self.breaker()
        )

    def breaker(self, failures: int = 1) -> Breaker:
        """One that waits for its trials."""
        return Breaker(self.clock, failures=failures, beside=lambda work: work())

    def one(self, key: bytes = b"a") -> EntityCells | None:
        """What is known of one entity now."""
        (found,) = self.reads.read([(VIEW, key)], self.clock.now())
        return found

    def from_where(self, key: bytes = b"a") -> str:
        """Who had it."""
        found = self.one(key)
        assert found is not None
        assert found.origin is not None
        assert found.origin.fetched <= self.clock.now() < found.origin.until
        assert found.origin.until <= found.origin.fetched + LIFE
        return found.origin.tier


@pytest.fixture
def cached() -> Cached:
    """A new one."""
    return Cached()


def test_a_cell_lives_for_its_time_and_not_longer(cached: Cached) -> None:
    """Up to five minutes after the store gave it, less at most a fiftieth; absent ones a tenth."""
    assert [cached.from_where(key) for key in (b"a", b"a", b"?", b"?")] == ["store", "L2"] * 2
    cached.clock.advance(LIFE // 10)
    assert [cached.from_where(key) for key in (b"a", b"?")] == ["L2", "store"]
    cached.clock.advance(LIFE * 49 // 50 - LIFE // 10 - 1)
    assert cached.from_where() == "L2"
    cached.clock.advance(LIFE // 50 + 1)
    assert cached.from_where() == "store"


@pytest.mark.parametrize("clock", ["wall", "replay"])
def test_ttls_of_stacked_caches_do_not_add_up(clock: str) -> None:
    """What a replica got from the shared cache it keeps for what is left of its five minutes.

    A replay of these minutes finds the same, however long it takes. Each answer is counted.
    """
    world, counts = World(), Counter[str]()
    tier, began = MemoryTier(world.clock), world.clock.now()
    shared = CachedReads(world.store, tier, world.clock, name="L2", life_us=LIFE)
    one, two = (
        FeatureReader(
            plan(VIEW_READ, clock=clock), shared, cache_us=60 * SECOND, clock=world.clock,
            tiers=counts,
        )
        for _ in range(2)
    )  # fmt: skip

    def tiers(reader: FeatureReader, seconds: int) -> tuple[str, int]:
        at = began + seconds * SECOND
        if clock == "wall":
            world.clock.set(at)
        return world.ask(reader, at=at).tiers["spent"]

    assert [tiers(each, 0) for each in (one, one, two)] == [("store", 0), ("L1", 0), ("L2", 0)]
    assert [tiers(one, 280) for _ in "12"] == [("L2", 280 * SECOND), ("L1", 280 * SECOND)]
    assert tiers(one, 300) == ("store", 0)
    assert counts == {"store": 2, "L1": 2, "L2": 2}
    assert world.ask(one, None, at=began).tiers == {}
    world.store.silent = True
    assert world.ask(one, "unknown", at=began + 300 * SECOND).states == ["error"] * 6
    assert counts == {"store": 2, "L1": 2, "L2": 2, "none": 1}


def test_version_change_during_a_read_returns_one_version(cached: Cached) -> None:
    """Who finds that one entity has a new version reads the others of the view anew, too."""
    cached.one()
    cached.store.write_tail(NEXT, [(b"a", b"tail 2"), (b"b", b"tail 2")])
    cached.store.publish(NEXT)
    found = cached.reads.read([(VIEW, b"a"), (VIEW, b"b")], cached.clock.now())
    assert [each and each.tail for each in found] == [b"tail 2"] * 2


def test_unavailable_cache_is_bypassed(cached: Cached) -> None:
    """It is asked once, then tried once a second beside the requests, and used when it is back."""
    cached.one()
    cached.tier.silent = True
    assert [cached.from_where() for _ in range(5)] == ["store"] * 5
    assert cached.tier.asked == 2, "once when it answered, once when it did not"
    cached.clock.advance(SECOND)
    cached.tier.silent = False
    assert cached.from_where() == "store"
    assert cached.from_where() == "L2"


def test_a_silent_store_hides_nothing_that_is_cached(cached: Cached) -> None:
    """What is cached is served, what is not is unknown and never empty, until the store is back."""
    cached.one()
    cached.store.silent = True
    cached.clock.advance(100 * SECOND)
    now = cached.clock.now()
    for _ in range(9):
        found = cached.reads.read([(VIEW, b"a"), (VIEW, b"b"), ("other@1", b"a")], now)
        assert [each and each.tail for each in found] == [b"tail 1", None, None]
        assert found[1:] == [None, None]
    assert len(cached.store.asked) == 2, "then the breaker was open"
    cached.clock.advance(200 * SECOND)
    assert cached.one() is None
    cached.store.silent = False
    cached.clock.advance(SECOND)
    cached.one()
    assert cached.from_where() == "store"


def test_damage_in_the_cache_is_a_miss(cached: Cached) -> None:
    """Bytes that are not what was kept are read from the store again."""
    cached.one()
    name = cache_key(FIRST, b"a")
    (raw,) = cached.tier.get([name])
    assert raw is not None
    cached.tier.put([(name, raw[:-1] + bytes([raw[-1] ^ 1]), LIFE)])
    assert [cached.from_where() for _ in range(2)] == ["store", "L2"]


def test_store_corruption_is_reported(cached: Cached) -> None:
    """It is no silence: who asks can ask for the others alone."""
    cached.store.damaged = {b"a"}
    for _ in range(5):
        with pytest.raises(DamagedData):
            cached.one()
        assert cached.one(b"b") is not None


def test_memory_is_bounded() -> None:
    """By bytes: the oldest go first, and what is put again counts once."""
    tier = MemoryTier(ManualClock(), capacity=30)
    for number in (1, 2, 3, 2, 4):
        tier.put([(b"%d" % number, bytes(9), LIFE)])
    assert [raw is not None for raw in tier.get([b"1", b"2", b"3", b"4"])] == [
        False, True, True, True,
    ]  # fmt: skip
    assert (len(tier), tier.size) == (3, 30)
    tier.put([(b"5", bytes(99), LIFE)])
    assert (len(tier), tier.size) == (0, 0)


blobs = st.none() | st.binary(max_size=4)
heads = st.builds(
    Head, st.integers(0, 2**40), st.none() | st.integers(-(2**60), 2**60), st.integers(-9, 2**60)
)


@given(st.data(), st.integers(0, 3), blobs, st.binary(max_size=40), st.integers(0, 2**60))
def test_cached_results_round_trip(
    data: st.DataObject, partitions: int, tail: bytes | None, key: bytes, fetched: int
) -> None:
    """Cells, positions and age, for the name that they were kept under and no other."""
    version = Version(VIEW, 1, 5, partitions)
    cells = tuple(data.draw(blobs) for _ in range(partitions))
    found = EntityCells(version, tail, cells, tuple(data.draw(heads) for _ in range(partitions)))
    name = cache_key(version, key)
    raw = pack_result(name, found, fetched)
    assert unpack_result(name, raw, version) == (found, fetched)
    others = [cache_key(version, key + b"x"), cache_key(Version(VIEW, 1, 6, partitions), key)]
    assert len({name, *others}) == 3
    assert [unpack_result(other, raw, version) for other in others] == [None] * 2


@pytest.mark.thorough
def test_concurrent_reads_share_one_fetch() -> None:
    """Ten thousand keys that four threads want at the same time are read once each."""
    clock, read = ManualClock(), list[tuple[str, bytes]]()
    store, ready = MemoryStore(), threading.Barrier(4)
    keys = [b"%d" % i for i in range(10_000)]
    store.write_tail(FIRST, [(key, key) for key in keys])
    store.publish(FIRST)

    class Counted:
        versions = store.versions

        def read(self, entities: Sequence[tuple[str, bytes]], at: int) -> list[EntityCells]:
            read.extend(entities)
            return store.read(entities, at)

    reads = CachedReads(Counted(), MemoryTier(clock), clock, name="L2", life_us=LIFE)

    def ask(thread: int) -> None:
        ready.wait()
        for start in range(0, 10_000, 100):
            place = (start + thread * 50) % 10_000
            some = (keys + keys)[place : place + 100]
            found = reads.read([(VIEW, key) for key in some], clock.now())
            assert [each and each.tail for each in found] == some

    with ThreadPoolExecutor(4) as pool:
        for job in [pool.submit(ask, thread) for thread in range(4)]:
            job.result(timeout=60)
    assert len(read) == len(set(read)) == 10_000


@pytest.fixture
def waiters(monkeypatch: pytest.MonkeyPatch) -> threading.Semaphore:
    """Counts the threads that have begun to wait for another thread's fetch."""
    count = threading.Semaphore(0)

    def counted(flight: Future[int | None]) -> int | None:
        count.release()
        return _wait_for_fetch(flight)

    monkeypatch.setattr("tondo.features.online.tiers.cached._wait_for_fetch", counted)
    return count


def test_waiters_get_the_error_of_a_failed_fetch(waiters: threading.Semaphore) -> None:
    """Nobody waits for ever, and the next one who asks tries again."""
    flights: SingleFlight[str, int] = SingleFlight()
    started, go = threading.Event(), threading.Event()

    def fails(keys: list[str]) -> dict[str, int]:
        started.set()
        go.wait(60)
        raise Unavailable("no")

    def asked(fetch: Callable[[list[str]], dict[str, int]]) -> str:
        with pytest.raises(Unavailable, match="no"):
            flights.get(["a"], fetch)
        return "told"

    with ThreadPoolExecutor(3) as pool:
        first = pool.submit(asked, fails)
        started.wait(60)
        others = [pool.submit(asked, lambda keys: dict.fromkeys(keys, 1)) for _ in range(2)]
        assert all(waiters.acquire(timeout=60) for _ in others)
        go.set()
        assert [job.result(timeout=60) for job in (first, *others)] == ["told"] * 3
    assert flights.get(["a", "a"], lambda keys: dict.fromkeys(keys, 1)) == {"a": 1}


def test_waiter_refetches_a_missing_result(waiters: threading.Semaphore) -> None:
    """He may have had less time than who waits for him."""
    flights: SingleFlight[str, int] = SingleFlight()
    started, go = threading.Event(), threading.Event()

    def finds_nothing(keys: list[str]) -> dict[str, int | None]:
        started.set()
        go.wait(60)
        return dict.fromkeys(keys)

    with ThreadPoolExecutor(2) as pool:
        first = pool.submit(flights.get, ["a"], finds_nothing)
        started.wait(60)
        second = pool.submit(flights.get, ["a", "b"], lambda keys: dict.fromkeys(keys, 1))
        assert waiters.acquire(timeout=60)
        go.set()
        assert first.result(timeout=60) == {"a": None}
        assert second.result(timeout=60) == {"a": 1, "b": 1}


def test_waiter_respects_its_own_deadline() -> None:
    """Who is in a hurry looks for himself with what is left of his time."""
    flights: SingleFlight[str, int] = SingleFlight()
    started, go, clock = threading.Event(), threading.Event(), SystemClock()

    def waits(keys: list[str]) -> dict[str, int]:
        started.set()
        go.wait(60)
        return dict.fromkeys(keys, 1)

    def in_a_hurry() -> dict[str, int | None]:
        set_deadline(Deadline(clock, clock.now() + 50 * MILLISECOND))
        return flights.get(["a"], lambda keys: dict.fromkeys(keys, 2))

    with ThreadPoolExecutor(2) as pool:
        first = pool.submit(flights.get, ["a"], waits)
        started.wait(60)
        assert pool.submit(in_a_hurry).result(timeout=60) == {"a": 2}
        go.set()
        assert first.result(timeout=60) == {"a": 1}
