"""The feature cache stays within its byte limit, and out of the garbage collector's way."""

import gc
import tracemalloc

import pytest

from tests.support.features.online_world import CUT, LIFE, SOURCE, VIEW, World, cells
from tondo.features import FeatureService, FeatureView, col, last, mean
from tondo.features.definitions.library import Library, resolve
from tondo.features.durations import HOUR
from tondo.features.online.provenance import Version
from tondo.features.online.reader import FeatureReader
from tondo.features.online.reads.cache import CacheBudget
from tondo.features.online.view_ids import view_id

ENTITIES = 300
SHAPES = {
    "one number": {"x": last(col("x"))},
    "windows": {f"m{n}": mean(col("x") + n).over((2 + n % 5) * HOUR) for n in range(20)},
    "list": {"xs": last(col("x"), k=20)},
    "strings": {"ks": last(col("k"), k=20)},
    "map": {"by": mean(col("x")).over(9 * HOUR).by("k")},
}


class CopyingStore:
    """Returns new bytes for every read, as a real store does."""

    def __init__(self, store):
        self._store = store

    def read(self, entities, at):
        results = self._store.read(entities, at)
        self._store.asked.clear()
        for result in results:
            result.tail = result.tail and bytes(bytearray(result.tail))
        return results


def open_service(features, budget):
    """Returns a function that reads the first entities of a view, and returns their tiers."""
    world, view = World(), FeatureView("v", entity=VIEW.entity, source=SOURCE, features=features)
    ((_, cell),) = cells([("some key", n + 0.5, CUT - 1 - n) for n in range(20)], view)
    keys = [key for key, _ in cells([(f"k{n}", 1.0, 0) for n in range(ENTITIES)])]
    version = Version(view_id(view), 1, CUT)
    world.store.write_tail(version, [(key, cell) for key in keys])
    world.store.publish(version)
    plan = resolve(Library.from_definitions([view, FeatureService("s", [view])]), "s")
    store = CopyingStore(world.store)
    reader = FeatureReader(plan, store, cache_us=LIFE, clock=world.clock, budget=budget)
    return lambda count: {world.ask(reader, f"k{n}").tiers["v"][0] for n in range(count)}


@pytest.mark.parametrize("shape", SHAPES)
def test_the_estimate_is_close_to_the_allocated_memory(shape):
    budget = CacheBudget()
    read = open_service(SHAPES[shape], budget)
    gc.collect()  # empties the free lists, whose objects would not be traced
    tracemalloc.start()
    try:
        read(ENTITIES)
        allocated, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert 0.5 < allocated / budget.used_bytes < 1.1


def test_a_scan_evicts_only_its_own_service():
    budget = CacheBudget(100_000)
    small, scanned = (open_service(SHAPES["one number"], budget) for _ in range(2))
    small(10)
    scanned(ENTITIES)
    assert 90_000 < budget.used_bytes <= 100_000
    assert (small(10), scanned(10)) == ({"L1"}, {"store"})


def test_a_discarded_cache_returns_its_memory():
    budget = CacheBudget(100_000)
    open_service(SHAPES["one number"], budget)(ENTITIES)
    gc.collect()
    read = open_service(SHAPES["one number"], budget)
    read(45)
    assert read(45) == {"L1"}


@pytest.mark.parametrize("shape", SHAPES)
def test_the_garbage_collector_does_not_scan_entries(shape):
    read = open_service(SHAPES[shape], CacheBudget())
    gc.collect()
    tracked = len(gc.get_objects())
    read(ENTITIES)
    gc.collect(0)
    assert len(gc.get_objects()) - tracked < ENTITIES // 2
