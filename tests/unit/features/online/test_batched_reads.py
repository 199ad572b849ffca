"""A batched read gives each request exactly what its own read would."""

import asyncio
import threading
from concurrent.futures import Future

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.features.online_world import CUT, LIFE, VIEW, Store, World, plan
from tondo.features.errors import DamagedData, DeadlinePassed
from tondo.features.online.provenance import Version
from tondo.features.online.reader import FeatureReader
from tondo.features.online.reads.erasure_mask import StaleView, ViewMask
from tondo.features.online.tiers.batched import BatchedReads, BatchedTier
from tondo.features.online.tiers.breaker import DeadlineReads, GuardedReads
from tondo.features.online.tiers.cached import CachedReads, MemoryTier
from tondo.features.system import fibers
from tondo.features.system.breaker import Breaker
from tondo.features.system.clock import SystemClock
from tondo.features.system.deadline import Deadline, set_deadline

KEYS = st.sampled_from([b"a", b"b", b"c", b"d", b"absent"])
ENTITIES = st.lists(st.tuples(st.sampled_from("uvw"), KEYS), min_size=1, max_size=4)
TIMES = st.integers(-2, 6)


def read_or_damage(store, entities, at):
    try:
        return list(store.read(entities, at))
    except DamagedData:
        return "damaged"


def read_concurrently(store, reads):
    async def main():
        return await asyncio.gather(*[fibers.run(read_or_damage, store, *read) for read in reads])

    return asyncio.run(main())


def store_with(cuts_by_view):
    store = Store()
    for view, cuts in cuts_by_view.items():
        for number, cut in enumerate(cuts, 1):
            version = Version(view, number, cut)
            store.write_tail(version, [(k.encode(), f"{view}{number}{k}".encode()) for k in "abcd"])
            store.publish(version)
    return store


@given(
    st.dictionaries(st.sampled_from("uv"), st.lists(TIMES, max_size=3)),
    st.lists(st.tuples(ENTITIES, TIMES), max_size=12),
    st.sets(KEYS, max_size=1),
)
def test_results_match_separate_reads(cuts_by_view, reads, damaged):
    store = store_with(cuts_by_view)
    store.damaged = damaged
    expected = [read_or_damage(store, *read) for read in reads]
    assert read_concurrently(BatchedReads(store), reads) == expected


@given(st.lists(st.tuples(ENTITIES, TIMES), max_size=12))
def test_results_through_a_shared_cache_match_separate_reads(reads):
    store, clock = store_with({"u": [0, 3], "v": [1]}), World().clock
    tier = BatchedTier(MemoryTier(clock))
    cached = CachedReads(BatchedReads(store), tier, clock, name="L2", life_us=LIFE)
    expected = [read_or_damage(store, *read) for read in reads]
    assert read_concurrently(cached, reads) == expected
    assert read_concurrently(cached, reads) == expected


def test_concurrent_requests_share_one_round_trip():
    store = store_with({"u": [0]})
    read_concurrently(BatchedReads(store), [([("u", b"%d" % n)], n) for n in range(32)])
    assert [len(entities) for entities in store.asked] == [32]


@pytest.mark.parametrize("run", [fibers.run, asyncio.to_thread])
def test_an_impatient_client_does_not_open_the_breaker(run, monkeypatch):
    store, clock, reply = store_with({"u": [0]}), SystemClock(), threading.Event()
    read = store.read
    monkeypatch.setattr(store, "read", lambda *arguments: reply.wait(30) and read(*arguments))
    monkeypatch.setattr("tondo.features.online.tiers.breaker.MAX_WAIT_US", LIFE)
    monkeypatch.setattr("tondo.features.online.tiers.batched._ROUND_TRIP_DEADLINE_US", LIFE)
    breaker = Breaker(clock, patience_us=1)
    reads = BatchedReads(GuardedReads(DeadlineReads(store), breaker))

    def read_within(timeout_us):
        set_deadline(Deadline(clock, clock.now() + timeout_us))
        return reads.read([("u", b"a")], 1)[0].tail

    async def main():
        for _ in range(3):
            with pytest.raises(DeadlinePassed):
                await run(read_within, 10_000)
        assert not breaker.is_open
        reply.set()
        return await run(read_within, LIFE)

    assert asyncio.run(main()) == b"u1a"


def test_a_shared_cache_hit_does_not_wait_for_a_stalled_store(monkeypatch):
    store, clock = store_with({"u": [0], "v": [0]}), World().clock
    cached = CachedReads(BatchedReads(store), MemoryTier(clock), clock, name="L2", life_us=LIFE)
    entities, versions = [("u", b"a"), ("v", b"a")], store.versions
    expected = cached.read(entities, 1)
    clock.advance(LIFE // 2)
    both_views_and_test = threading.Barrier(3, timeout=20)
    monkeypatch.setattr(store, "versions", lambda v: (both_views_and_test.wait(), versions(v))[1])

    async def main():
        assert await fibers.run(cached.read, entities, 2) == expected
        await asyncio.to_thread(both_views_and_test.wait)

    asyncio.run(main())


class DelayedReplies:
    """Reads at once, and delivers the next reply only when ``delivery`` is done."""

    def __init__(self, store):
        self.store, self.delivery = store, None

    def read(self, entities, at):
        cells, delivery, self.delivery = self.store.read(entities, at), self.delivery, None
        if delivery:
            fibers.wait_for_thread(delivery, 30)
        return cells


def read_around(world, keys, meanwhile):
    """Reads keys while ``meanwhile(reader)`` happens. Only the entity "cached" is a cache hit."""
    store, delivery = DelayedReplies(world.store), Future()
    reader = FeatureReader(plan(VIEW), store, cache_us=LIFE, clock=world.clock)
    world.ask(reader, "cached")

    async def main():
        store.delivery = delivery
        rows = fibers.start(reader.read, [{"k": k} for k in keys], [world.clock.now()] * len(keys))
        meanwhile(reader)
        delivery.set_result(None)
        return await rows

    return reader, asyncio.run(main())


def test_an_overtaken_read_does_not_roll_the_cache_back():
    world = World()
    world.stream([], 0, world.clock.now())

    def read_newer_event(reader):
        world.stream([("a", 7.0, CUT + 5)], 1, world.clock.now())
        assert 7.0 in world.ask(reader).values

    reader, (slow,) = read_around(world, ["a"], read_newer_event)
    assert 7.0 not in slow.values
    assert 7.0 in world.ask(reader).values


def test_an_erasure_during_a_read_also_masks_its_cache_hits():
    world = World()
    world.stream([("cached", 7.0, CUT + 5)], 1, world.clock.now())
    stale = StaleView(world.version.view, False, frozenset([world.version]), is_unreadable=True)
    mask = {world.version.view: ViewMask(stale=(stale,))}
    _, rows = read_around(world, ["cached", "a"], lambda reader: reader.set_mask(mask))
    assert [set(row.states) for row in rows] == [{"error"}, {"error"}]
