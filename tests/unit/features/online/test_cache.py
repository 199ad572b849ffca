"""A replica's cache: how long entries live, of which version they are, and what they bridge."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.features.online_world import (
    CUT,
    LIFE,
    VIEW,
    World,
    cells,
    plan,
)
from tondo.features import FeatureView, Library, col, count, last, resolve
from tondo.features.algebra.view import ViewAlgebra
from tondo.features.durations import DAY, FOREVER, HOUR, MINUTE, SECOND
from tondo.features.online.blocks import ServedBlock
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Version
from tondo.features.online.reader import FeatureReader
from tondo.features.online.reads.cache import CacheBudget, CellCache
from tondo.features.online.reads.entries import CachedEntity, Coverage, Loaded
from tondo.features.online.reads.invalidation import ChangeFeed
from tondo.features.online.served import Position
from tondo.features.online.view_ids import view_id
from tondo.serving.inputs.degradation import compute_degradation


@pytest.fixture
def world() -> World:
    """A new one."""
    return World()


def test_what_is_kept_of_an_entry_holds_in_both_directions(world: World) -> None:
    """Windows that move, ages that end: in whatever order a cached entry is asked."""
    world.stream([("a", 2.0, CUT + 7 * SECOND)], 1, CUT + 9 * HOUR)
    reader, plain = world.reader(cache_us=2**60, clock="replay"), world.reader(clock="replay")
    hops = [CUT + n * 5 * 60 * SECOND + d for n in (1, 11, 12, 13, 60, 61) for d in (0, 1)]
    ends = CUT + 7 * SECOND + 5 * HOUR
    times = [*hops, ends, ends + 1, CUT + 9 * HOUR]
    for at in [*times, *reversed(times), *times[::2], *reversed(times[::3])]:
        cached, right = world.ask(reader, at=at), world.ask(plain, at=at)
        assert (cached.values, cached.states) == (right.values, right.states), at
    assert len(world.store.asked) == 1 + 15 + 15 + 8 + 5


def test_cache_expires_by_clock_time(world: World) -> None:
    """Until its life, less at most a tenth, is over; the window slides all the same."""
    reader = world.reader(cache_us=LIFE)
    world.ask(reader)
    world.clock.advance(LIFE * 9 // 10 - 1)
    served = world.ask(reader)
    assert len(world.store.asked) == 1
    assert served.tiers == {"spent": ("L1", LIFE * 9 // 10 - 1)}
    world.clock.advance(LIFE // 10 + 1)
    assert world.ask(reader).tiers == {"spent": ("store", 0)}
    assert len(world.store.asked) == 2


def test_cache_expires_by_query_time_on_replay(world: World) -> None:
    """The clock on the wall says nothing about replayed questions, in either direction."""
    reader = world.reader(cache_us=LIFE, clock="replay")
    world.ask(reader, at=CUT + HOUR)
    world.clock.advance(1_000 * LIFE)
    world.ask(reader, at=CUT + HOUR + LIFE * 9 // 10 - 1)
    assert len(world.store.asked) == 1
    world.ask(reader, at=CUT + HOUR + LIFE)
    assert len(world.store.asked) == 2
    world.ask(reader, at=CUT + HOUR)
    assert len(world.store.asked) == 3


def test_clock_going_back_does_not_extend_the_ttl(world: World) -> None:
    """What was read in what is now the future is read again."""
    reader = world.reader(cache_us=LIFE)
    world.ask(reader)
    world.clock.advance(-1)
    world.ask(reader)
    assert len(world.store.asked) == 2


LIMITS = [(LIFE, FOREVER)] * 2


def entry(fetched: int, *, found: bool = True, version: int = 1, cut: int = 0) -> CachedEntity:
    """An entry of the cache."""
    opened = cells([("a", 1.0, 5)]) if found else []
    blobs, slots = tuple(blob for _, blob in opened), ViewAlgebra(VIEW).slots
    return CachedEntity(blobs, Coverage(slots, Position(version, cut), -1, cut - 1, 0), fetched)


def lives(cache: CellCache, key: bytes, fetched: int, most: int) -> int:
    """The first time at which an entry is not fresh any more."""
    low, high = fetched, fetched + most + 1
    while high - low > 1:
        middle = (low + high) // 2
        low, high = (middle, high) if cache.get_fresh((0, key), middle, 99) else (low, middle)
    return high - fetched


def cache_of(*views: int, life: int = LIFE, capacity: int = 1_000_000) -> CellCache:
    """An empty cache that has seen the first versions of these views, or of one."""
    cache = CellCache(CacheBudget(capacity), is_used=life > 0)
    for view in views or (0,):
        cache.record_version(view, Version("v", 1, 0))
    return cache


def test_expiry_is_jittered() -> None:
    """Lives differ by at most a tenth, and not two in a hundred are alike."""
    cache = cache_of()
    keys = [b"%d" % i for i in range(300)]
    for key in keys:
        cache.put([Loaded(0, key, entry(1_000))], LIMITS)
    ends = [lives(cache, key, 1_000, LIFE) for key in keys]
    assert min(ends) >= LIFE * 9 // 10
    assert max(ends) <= LIFE
    assert len(set(ends)) > 200


def test_absent_entities_live_shorter() -> None:
    """A tenth: who was not there may come any time."""
    cache = cache_of()
    cache.put([Loaded(0, b"k", entry(0))], LIMITS)
    cache.put([Loaded(0, b"n", entry(0, found=False))], LIMITS)
    assert LIFE * 9 // 100 <= lives(cache, b"n", 0, LIFE) <= LIFE // 10
    assert lives(cache, b"k", 0, LIFE) >= LIFE * 9 // 10


def test_the_cache_is_bounded() -> None:
    """The oldest goes when it is full; one that is put again is new; a life of 0 keeps nothing."""
    cache = cache_of(capacity=3)
    for key in (b"1", b"2", b"3", b"1", b"4"):
        cache.put([Loaded(0, key, entry(0))], LIMITS)
    held = [bool(cache.any((0, key))) for key in (b"1", b"2", b"3", b"4")]
    assert held == [True, False, True, True]
    nothing = cache_of(life=0)
    nothing.put([Loaded(0, b"1", entry(0))], LIMITS)
    assert nothing.any((0, b"1")) is None


def test_the_cache_never_serves_across_versions() -> None:
    """Once a view was seen in another version, newer or not, the others answer the past only."""
    cache = cache_of(0, 1)
    cache.put([Loaded(0, b"a", entry(0, version=1, cut=10))], LIMITS)
    cache.put([Loaded(1, b"a", entry(0, version=1, cut=10))], LIMITS)
    cache.record_version(0, Version("v", 2, 50))
    cache.put([Loaded(0, b"b", entry(0, version=2, cut=50))], LIMITS)
    assert cache.get_fresh((0, b"a"), 1, 99) is None
    assert cache.get_fresh((0, b"a"), 1, 50) is None
    assert cache.get_fresh((0, b"a"), 1, 49) is not None
    assert cache.get_fresh((0, b"a"), 1, 9) is None
    assert cache.get_fresh((1, b"a"), 1, 99) is not None
    assert cache.get_fresh((0, b"b"), 1, 50) is not None
    assert cache.get_fresh((0, b"b"), 1, 49) is None
    cache.record_version(0, Version("v", 1, 10))
    assert cache.get_fresh((0, b"b"), 1, 50) is None
    assert cache.get_fresh((0, b"a"), 1, 50) is not None


def test_new_version_is_seen_after_the_ttl(world: World) -> None:
    """A cached cell is of one version and says so; the next read is of the new one, whole."""
    reader = world.reader(cache_us=LIFE)
    world.ask(reader)
    world.publish(Version(view_id(VIEW), 2, CUT + HOUR // 2, 1), [("a", 9.0, CUT)])
    cached = world.ask(reader)
    assert (cached.positions["spent"].version, cached.values[2]) == (1, 1.0)
    assert world.ask(reader, "b").positions["spent"].version == 2
    served = world.ask(reader)
    assert (served.positions["spent"].version, served.values[2]) == (2, 9.0)


def test_a_repeated_replay_time_sees_a_new_version_within_a_second(world: World) -> None:
    """Although its cells never expire by query time."""
    changes, at = ChangeFeed(world.store, world.clock), CUT + HOUR
    reader = FeatureReader(
        plan(VIEW, clock="replay"), world.store, cache_us=LIFE, clock=world.clock, changes=changes
    )
    changes.poll()
    world.ask(reader, at=at)
    world.clock.advance(SECOND)
    changes.poll()
    assert world.ask(reader, at=at).tiers == {"spent": ("L1", 0)}
    world.publish(Version(view_id(VIEW), 2, at, 1), [("a", 9.0, CUT)])
    world.clock.advance(SECOND)
    changes.poll()
    assert set(reader.read_ready([{"k": "a"}], at)) == {0}
    assert world.ask(reader, at=at).values[2] == 9.0


def test_query_before_the_cut_reads_the_previous_version(world: World) -> None:
    """On replay; and before the first cut nothing is known, from a cached cell neither."""
    world.publish(Version(view_id(VIEW), 2, CUT + HOUR, 1), [("a", 9.0, CUT)])
    reader = world.reader(cache_us=LIFE, clock="replay")
    for _ in range(2):
        assert world.ask(reader, at=CUT + HOUR).values[2] == 9.0
        before = world.ask(reader, at=CUT + HOUR - 1)
        assert (before.values[2], before.positions["spent"].version) == (1.0, 1)
        assert world.ask(reader, at=CUT - 1).states == ["error"] * 6


def test_a_silent_store_is_bridged_within_the_staleness_that_is_allowed(world: World) -> None:
    """Cells past their cache life are served as stale, then are errors; all is well afterwards."""
    reader = world.reader(cache_us=LIFE, max_staleness=2 * HOUR, defaults={"spent:last": 5.0})
    world.ask(reader)
    world.store.silent = True
    fresh = world.ask(reader)
    assert fresh.substitutes == ["none"] * 6
    world.clock.set(CUT + 2 * HOUR)
    stale = world.ask(reader)
    assert stale.substitutes == ["stale"] * 6
    assert (stale.values[2], stale.states[2], stale.states[0]) == (1.0, "value", "empty")
    assert stale.tiers == {"spent": ("L1", HOUR)}
    world.clock.advance(1)
    gone = world.ask(reader)
    assert gone.states == ["error"] * 6
    assert (gone.values[2], gone.substitutes[2]) == (5.0, "default")
    world.store.silent = False
    world.stream([], 1, CUT + 2 * HOUR)
    back = world.ask(reader)
    assert (back.states[2], back.substitutes) == ("value", ["none"] * 6)


@pytest.mark.parametrize("snapshot", [None, MemoryStore()])
def test_without_a_staleness_a_silent_store_is_bridged_for_an_hour(
    world: World, snapshot: MemoryStore | None
) -> None:
    """However old its data was, but without windows that are over; a snapshot may lack the view."""
    brief = FeatureView("brief", entity=VIEW.entity, source=VIEW.source, features={
        "n": count().over(MINUTE), "n_1d": count().over(DAY), "last": last(col("x")),
    })  # fmt: skip
    version = Version(view_id(brief), 1, CUT, 1)
    world.store.write_tail(version, cells([("a", 1.0, CUT - 1)], brief))
    world.store.publish(version)
    world.clock.set(CUT + 20 * HOUR)
    asked = resolve(Library.from_definitions([brief]), "brief:*")
    reader = FeatureReader(asked, world.store, cache_us=LIFE, clock=world.clock, snapshot=snapshot)
    world.ask(reader)
    world.store.silent = True
    world.clock.advance(MINUTE)
    served = world.ask(reader)
    assert (served.values[1:], served.substitutes) == ([1, 1.0], ["stale"] * 3)
    assert compute_degradation(["n", "n_1d", "last"], ServedBlock.from_rows([served])).level == 1
    world.clock.advance(1)
    later = world.ask(reader)
    assert (later.states[0], later.substitutes) == ("error", ["none", "stale", "stale"])
    world.clock.advance(HOUR - MINUTE - 1)
    assert world.ask(reader).substitutes == ["none", "stale", "stale"]
    world.clock.advance(1)
    assert world.ask(reader).states == ["error"] * 3
    world.store.silent = False
    assert "error" not in world.ask(reader).states


def test_results_do_not_share_mutable_state(world: World) -> None:
    """Whoever changes an answer changes no other, cached or not."""
    reader = world.reader(cache_us=LIFE)
    one = world.ask(reader)
    one.values.clear()
    one.states.clear()
    one.substitutes.clear()
    two = world.ask(reader)
    assert two.states == ["empty", "empty", *["value"] * 4]
    assert (len(two.values), two.substitutes) == (6, ["none"] * 6)


@pytest.mark.parametrize("options", [{}, {"max_staleness": HOUR, "on_stale": "error"}])
def test_a_cache_makes_nothing_stale(world: World, options: dict[str, Any]) -> None:
    """An entry that is too old for a window, or for the service, is read again: the head is not."""
    reader = world.reader(cache_us=3 * HOUR, **options)
    world.stream([], 1, CUT + HOUR)
    assert set(world.ask(reader).substitutes) == {"none"}
    world.stream([("a", 2.0, CUT + 2 * HOUR)], 2, CUT + 2 * HOUR)
    world.clock.set(CUT + 2 * HOUR + 1)
    served = world.ask(reader)
    assert (served.values[0], set(served.substitutes)) == (1, {"none"})
