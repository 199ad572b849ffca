"""How caches learn of changes. ``FreshnessContract`` has what holds on every store."""

import threading

import pytest

from tests.support.features.freshness_contract import NAMES, World
from tests.support.features.online_world import plan
from tests.support.features.stream_processor import FIRST, VIEW, bench
from tondo.examples.bench.cache import _measure_hit_rate, _zipf_weights
from tondo.features.durations import MINUTE, SECOND
from tondo.features.online.change_list import OPEN_PAGE_KEY, page_key
from tondo.features.online.memory import MemoryStore
from tondo.features.online.reader import FeatureReader
from tondo.features.online.reads.invalidation import ChangeFeed
from tondo.features.values.keys import key_bytes

__all__ = ["bench"]


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(2, 20))
def test_caches_hide_no_write_in_generated_histories(seed):
    world = World(MemoryStore(), seed)
    for _ in range(300):
        world.step()
        world.ask(world.random.randrange(3))


def test_a_stream_workers_events_invalidate_only_their_entities(bench):
    bench.publish(FIRST)
    feed = ChangeFeed(bench.store, bench.clock)
    reader = FeatureReader(
        plan(VIEW), bench.store, cache_us=MINUTE, clock=bench.clock, changes=feed
    )

    def read_after_a_second():
        bench.take_in()
        bench.clock.advance(SECOND)
        feed.poll()
        rows = reader.read([{"k": "a"}, {"k": "b"}], [bench.clock.now()] * 2)
        return [(row.values[0] or 0, row.tiers["v"][0]) for row in rows]

    bench.append({"id": "1"})
    assert read_after_a_second() == [(1, "store"), (0, "store")]
    bench.append({"id": "2", "k": "b"})
    assert read_after_a_second() == [(1, "L1"), (1, "store")]
    bench.again()
    bench.append({"id": "3"})
    assert read_after_a_second() == [(2, "store"), (1, "L1")]


def test_a_shared_cache_bridges_an_outage_as_stale():
    world = World(MemoryStore(), 0)
    world.wait(1)
    world.ask(0)
    world.replicas[1].read([{"k": "nobody"}], [world.clock.now()])
    world.link.is_cut = True
    world.wait(4)
    rows = world.ask(1)[:-2]
    assert [(*row.values, *row.substitutes) for row in rows] == [
        (world.tail[name], "stale") for name in NAMES[:-2]
    ]


@pytest.mark.parametrize("late", ["entity", "page"])
def test_a_write_may_appear_in_parts(late):
    """As on Cassandra and Redis Cluster. That hides no event, and flushes no cache."""
    world = World(store := MemoryStore(), 0)
    world.wait(1)
    world.ask(2)
    read, key = store.read, key_bytes(["a"]) if late == "entity" else page_key(0)
    (old,) = read([(world.version.view, key)], world.clock.now())
    world.wait(3)
    world.stream("a", others=600)
    store.read = lambda entities, at: [
        old if entity[1] == key else cells
        for entity, cells in zip(entities, read(entities, at), strict=True)
    ]
    world.wait(1)
    world.ask(2)
    store.read = read
    world.wait(3)
    assert world.misses(2) == {"a"}


def test_a_poll_reads_one_cell_for_each_view_in_use_however_many_readers_there_are():
    world, reads = World(store := MemoryStore(), 0), []
    feed, read = world.feeds[2], store.read
    options = {"cache_us": MINUTE, "clock": world.clock, "changes": feed}
    for _ in range(20):
        FeatureReader(plan(VIEW), store, **options)
    store.read = lambda entities, at: reads.append(entities) or read(entities, at)
    feed.poll()
    world.clock.advance(10 * MINUTE)
    feed.poll()
    assert reads == [[(world.version.view, OPEN_PAGE_KEY), (FIRST.view, OPEN_PAGE_KEY)]]


def test_a_view_that_nobody_reads_is_soon_left_out_of_the_polls():
    """A replica loads every feature service, and so thousands of views."""
    world, reads = World(store := MemoryStore(), 0), []
    feed, read = world.feeds[2], store.read
    FeatureReader(plan(VIEW), store, cache_us=MINUTE, clock=world.clock, changes=feed)
    world.ask(2)
    world.clock.advance(MINUTE)
    store.read = lambda entities, at: reads.append(entities) or read(entities, at)
    feed.poll()
    assert reads == [[(world.version.view, OPEN_PAGE_KEY)]]


@pytest.mark.thorough
def test_the_hit_rate_of_a_skewed_load_stays_at_95_percent_with_100_events_a_second():
    hit_rate, _ = _measure_hit_rate(_zipf_weights(), 10_000, 50_000, event_rate=100)
    assert hit_rate >= 0.95


def test_the_thread_polls_until_its_feed_is_discarded():
    world, polled, others = World(MemoryStore(), 0), threading.Event(), {*threading.enumerate()}
    feed = ChangeFeed(world.link, world.clock, SECOND // 100)
    feed.watch(world.version.view)
    world.link.delay = polled.set
    feed.follow(threading.Event())
    (thread,) = {*threading.enumerate()} - others
    assert polled.wait(30)
    del feed
    thread.join(30)
    assert not thread.is_alive()
