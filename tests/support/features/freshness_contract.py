"""No cache in front of a store hides a write for more than a second, whatever is lost or late."""

import functools
from collections import Counter
from random import Random

import pytest

from tests.support.features.online_tiers import Tier
from tests.support.features.online_world import CUT, OTHER, cells, plan
from tondo.features.durations import MINUTE, SECOND
from tondo.features.errors import Unavailable
from tondo.features.online.change_list import PAGE_BYTES, RING_PAGES, ChangeList
from tondo.features.online.copying.changes import view_changes
from tondo.features.online.copying.store import FeatureCopy
from tondo.features.online.provenance import Head, Version
from tondo.features.online.reader import FeatureReader
from tondo.features.online.reads.invalidation import ChangeFeed
from tondo.features.online.tiers.cached import CachedReads
from tondo.features.online.view_ids import view_id
from tondo.features.testing import ManualClock
from tondo.features.values.keys import key_bytes

NAMES, PLAN, PAGE = "abcdefgh", plan(OTHER), PAGE_BYTES // 4
ROWS = [{"k": name} for name in NAMES]


@functools.cache
def count_cell(count):
    return cells([("a", 1.0, CUT - 1)] * count, OTHER)[0][1]


class Link:
    """A way to the store that can be cut, or can run something between a read and its reply."""

    def __init__(self, store):
        self.store, self.is_cut, self.delay = store, False, None

    def versions(self, view):
        self._check()
        return self.store.versions(view)

    def read(self, entities, at):
        self._check()
        results = self.store.read(entities, at)
        delay, self.delay = self.delay, None
        if delay:
            delay()
        return results

    def _check(self):
        if self.is_cut:
            raise Unavailable("the store does not answer")


class World:
    """Two partitions, and three replicas: one with both shared caches, one with L2, one without.

    ``truth`` has every state of the store, as (time, count by name).
    """

    def __init__(self, store, seed, copy=None):
        self.store, self.copy, self.random = store, copy, Random(seed)
        self.clock, self.link = ManualClock(CUT), Link(copy or store)
        self.truth, self.offsets, self.number, self.log = [], [0, 0], 0, [[], []]
        self.materialize()
        self.l2, self.feeds, self.replicas = Tier(self.clock), {}, {}
        self.feeds["actor"] = ChangeFeed(self.link, self.clock)
        self.actor = self.cached(self.link, Tier(self.clock), self.feeds["actor"])
        for replica in range(3):
            self.start(replica)

    def cached(self, backend, tier, feed):
        return CachedReads(backend, tier, self.clock, name="L2", life_us=5 * MINUTE, changes=feed)

    def start(self, replica):
        feed = self.feeds[replica] = ChangeFeed(self.link, self.clock)
        backend = self.actor if replica == 0 else self.link
        reads = self.cached(backend, self.l2, feed) if replica < 2 else backend
        self.replicas[replica] = FeatureReader(
            PLAN, reads, cache_us=MINUTE, clock=self.clock, changes=feed
        )

    def materialize(self):
        self.number += 1
        self.version = Version(view_id(OTHER), self.number, self.clock.now(), 2)
        self.tail = Counter({name: self.random.randint(1, 9) for name in NAMES[:-2]})
        self.heads, self.lists = [Counter(), Counter()], [ChangeList(), ChangeList()]
        tail = [(key_bytes([name]), count_cell(count)) for name, count in self.tail.items()]
        self.store.write_tail(self.version, tail)
        for partition in (0, 1):
            self.write(partition, [], self.lists[partition].append([], self.offsets[partition]))
        self.store.publish(self.version)
        for dropped in self.store.versions(self.version.view)[2:]:
            self.store.drop(dropped)
        self.record()

    def stream(self, name=None, *, others=0, is_listed=True):
        """Adds an event. ``others`` more entities change with it, which nobody reads."""
        partition, name = self.random.randrange(2), name or self.random.choice(NAMES)
        self.heads[partition][name] += 1
        self.offsets[partition] += 1
        self.log[partition].append(key := key_bytes([name]))
        keys = [key, *[b"other"] * others]
        pages = self.lists[partition].append(keys, self.offsets[partition]) if is_listed else []
        if not is_listed:
            self.lists[partition] = ChangeList()
        self.write(partition, [(key, count_cell(self.heads[partition][name]))], pages)
        self.record()

    def write(self, partition, entities, pages):
        head = Head(self.offsets[partition], None, self.clock.now())
        self.store.write_head(self.version, partition, [*entities, *pages], head)

    def record(self):
        if self.copy:
            since = self.copy.state(self.version.view)
            self.copy.apply(
                view_changes(self.store, self.version, since=since, changed_keys=self.changed_keys)
            )
        self.truth.append((self.clock.now(), self.tail + self.heads[0] + self.heads[1]))

    def changed_keys(self, start, end):
        ranges = zip(self.log, start, end, strict=True)
        return {key for keys, old, new in ranges for key in keys[old.offset : new.offset]}

    def wait(self, ticks, share=1.0):
        """Lets thirds of a second pass, after each of which a ``share`` of the feeds poll."""
        for _ in range(ticks):
            self.clock.advance(SECOND // 3 + 1)
            for feed in self.feeds.values():
                if self.random.random() < share:
                    feed.poll()

    def ask(self, replica):
        """Checks each count against the store's of the last second, and returns the rows."""
        now = self.clock.now()
        times = [now] * len(ROWS) if self.random.random() < 0.7 else range(now, now + len(ROWS))
        rows = self.replicas[replica].read(ROWS, list(times))
        ends = [time for time, _ in self.truth[1:]] + [now]
        recent = [c for (_, c), end in zip(self.truth, ends, strict=True) if end > now - SECOND]
        for name, row in zip(NAMES, rows, strict=True):
            if row.states != ["error"] and row.substitutes == ["none"]:
                assert (row.values[0] or 0) in {counts[name] for counts in recent}
            else:
                assert self.link.is_cut, "nothing is degraded while the store answers"
        self.clock.advance(len(ROWS))  # shared caches ignore what was read at a later time
        return rows

    def misses(self, replica):
        rows = zip(NAMES, self.ask(replica), strict=True)
        return {name for name, row in rows if row.tiers["other"][0] == "store"}

    def step(self):
        random = self.random

        def overtake():
            self.stream()
            self.wait(random.randrange(5))

        steps = {
            self.stream: 10,
            lambda: self.stream(others=random.choice([PAGE - 1, 3 * PAGE])): 3,
            lambda: self.stream(is_listed=False): 1,
            lambda: self.lists.__setitem__(random.randrange(2), ChangeList()): 1,
            self.materialize: 1,
            lambda: self.wait(random.randint(1, 4)): 12,
            lambda: self.wait(random.randint(1, 6), share=0.3): 4,
            lambda: self.start(random.randrange(3)): 1,
            lambda: setattr(self.link, "delay", overtake): 4,
            lambda: setattr(self.link, "is_cut", random.random() < 0.3): 2,
        }
        random.choices([*steps], [*steps.values()])[0]()


class FreshnessContract:
    @pytest.mark.parametrize("is_followed", [False, True])
    def test_caches_hide_no_write_for_more_than_a_second(self, store, tmp_path, is_followed):
        world = World(store, is_followed, FeatureCopy(tmp_path / "db") if is_followed else None)
        for _ in range(200):
            world.step()
            world.ask(world.random.randrange(3))

    @pytest.mark.parametrize("is_followed", [False, True])
    def test_only_the_changed_entities_are_read_again(self, store, tmp_path, is_followed):
        world = World(store, 0, FeatureCopy(tmp_path / "db") if is_followed else None)
        world.stream("g")
        world.stream("h")  # absent entities would expire after a few seconds
        world.wait(4)
        for replica in range(3):
            world.ask(replica)
        for name, others in zip("abcd", (0, PAGE - 1, 0, 5 * PAGE), strict=True):
            world.stream(name, others=others)
            world.wait(3)
            assert [world.misses(replica) for replica in range(3)] == [{name}, set(), {name}]

    def test_a_replica_that_missed_more_changes_than_are_kept_reads_everything_again(self, store):
        world = World(store, 0)
        world.wait(1)
        world.ask(2)
        world.stream("a", others=(RING_PAGES + 1) * PAGE)
        world.wait(3)
        assert world.misses(2) == set(NAMES)
        world.wait(4)
        assert world.misses(2) == set()
