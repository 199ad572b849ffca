"""Stores that can fail, and random moves between them."""

import random
from collections import Counter
from contextlib import suppress

from tests.support.features.refresh_scripts import Crash, RefreshScript
from tests.support.features.stream_processor import VIEW, Bench
from tondo.features.definitions.library import Library, resolve
from tondo.features.errors import Unavailable
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.materialize import materialize
from tondo.features.online.placement import markers
from tondo.features.online.placement.locator import Placement
from tondo.features.online.placement.store import PlacedStore
from tondo.features.online.reader import FeatureReader
from tondo.features.online.view_ids import view_id


class FaultyStore:
    """Forwards calls to a store unless it is down, and calls ``after_write`` after each write."""

    def __init__(self, store, after_write=lambda: None):
        self.store, self.after_write, self.is_down, self.calls = store, after_write, False, []

    def __getattr__(self, name):
        method = getattr(self.store, name)

        def call(*args):
            self.calls.append(name)
            if self.is_down:
                raise Unavailable("the store is down")
            result = method(*args)
            if name in ("write_tail", "update_tail", "publish", "drop"):
                self.after_write()
            return result

        return call


def open_store(stores, **by_view):
    """Opens the stores like a new process. The first one is the default."""
    return PlacedStore(stores, Placement(next(iter(stores)), by_view))


class BatchMoves(RefreshScript):
    """A refresh script whose setting keeps changing."""

    def __init__(self, seed, stores):
        super().__init__(seed, MemoryLake(), None)
        self.processes = [open_store(stores, **{self.view.name: name}) for name in stores]

    def refresh(self):
        self.store = self.rng.choice(self.processes)
        super().refresh()
        owners = [
            n for n, s in self.store.stores.items() if markers.read_copy(s, self.name).versions
        ]
        assert owners == [self.store.placement.store_for(self.name)]

    def check(self):
        self.store = self.rng.choice(self.processes)
        super().check()


class StreamMoves:
    """Moves a streamed view. Events, reads, outages and crashes occur between any two writes."""

    def __init__(self, seed, stores, folder):
        self.rng, self.bench, self.counts = random.Random(seed), Bench(folder), Counter()
        self.stores = {name: FaultyStore(store) for name, store in stores.items()}
        self.loader_stores = {name: FaultyStore(s, self.interrupt) for name, s in stores.items()}
        self.readers = [open_store(self.stores, v=name) for name in stores]
        self.plan = resolve(Library.from_definitions([VIEW]), "v:n")
        self.writes_until_crash, self.outcomes, self.is_online = -1, Counter(), False

    def run(self, steps):
        bench, rng = self.bench, self.rng
        bench.lake.create(source_table_spec(VIEW.source))
        try:
            for step in range(steps):
                if not step or rng.random() < 0.2:
                    bench.store = self.open_any(self.stores)
                    bench.again()
                if not step or rng.random() < 0.3:  # otherwise, repeat the cut and the snapshot
                    bench.processor.land()
                    bench.clock.advance(1)
                    cut = bench.clock.now()
                self.writes_until_crash = rng.choice([-1, rng.randint(1, 25), 1])
                self.load(cut)
        finally:
            bench.processor.close()
        return self.outcomes

    def open_any(self, stores):
        return open_store(stores, v=self.rng.choice(list(stores)))

    def load(self, cut):
        bench, store = self.bench, self.open_any(self.loader_stores)
        crashes_after_heads = self.writes_until_crash == 1
        self.writes_until_crash -= crashes_after_heads

        def start_heads(version):
            bench.processor.start_head(version)
            if crashes_after_heads:
                self.writes_until_crash = self.rng.choice([1, 1, *range(2, 9)])
            self.interrupt()

        with suppress(Crash):
            outcome = materialize(VIEW, bench.lake, store, cut, now=cut, start_heads=start_heads)
            assert store.locate(view_id(VIEW)).store == store.placement.store_for("v")
            self.outcomes["moves"] += "moved" in outcome.full_load_reason
            self.is_online = True

    def interrupt(self):
        key = self.rng.choice("abcdef")
        self.counts[key] += 1
        self.bench.append({"id": str(self.counts.total()), "k": key})
        self.bench.take_in()
        if self.is_online:
            self.check(self.rng.choice(self.readers))
            self.check(self.open_any(self.stores))
            store = self.rng.choice(list(self.stores.values()))
            store.is_down = True
            self.check(self.rng.choice([*self.readers, self.open_any(self.stores)]), may_fail=True)
            store.is_down = False
        self.writes_until_crash -= 1
        if not self.writes_until_crash:
            self.outcomes["crashes"] += 1
            raise Crash

    def check(self, store, may_fail=False):
        reader = FeatureReader(self.plan, store.reads, cache_us=0, clock=self.bench.clock)
        rows = [{"k": key} for key in self.counts]
        results = reader.read(rows, [self.bench.clock.now() + 1] * len(rows))
        if not (may_fail and all(result.states[0] == "error" for result in results)):
            assert [result.values[0] for result in results] == list(self.counts.values())
