"""Views in several online stores, and moves between the stores."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support.features.copy_contract import CopyContract
from tests.support.features.freshness_contract import FreshnessContract
from tests.support.features.online_promises import OnlineStorePromises
from tests.support.features.placement import BatchMoves, FaultyStore, StreamMoves, open_store
from tests.support.features.refresh_contract import RefreshContract
from tondo.features.errors import NotFound, Unavailable
from tondo.features.online.memory import MemoryStore
from tondo.features.online.placement import markers
from tondo.features.online.placement.locator import Placement
from tondo.features.online.placement.store import PlacedStore
from tondo.features.online.provenance import Version


def memory_stores():
    return {name: FaultyStore(MemoryStore()) for name in ("cassandra", "redis", "embedded")}


class AllInRedis(Placement):
    def store_for(self, view):
        return "redis"


class MovedStore(PlacedStore):
    """Moves each view out of the default store before its first write."""

    def _store_for(self, version):
        if not self.stores["cassandra"].versions(version.view):
            markers.claim(self.stores["redis"], version.view)
            markers.redirect(self.stores["cassandra"], version.view, markers.Destination("redis"))
        return super()._store_for(version)


class TestPlacedStore(OnlineStorePromises, RefreshContract, CopyContract, FreshnessContract):
    @pytest.fixture(params=["single", "moved"])
    def store(self, request):
        if request.param == "single":
            return open_store({"embedded": MemoryStore()})
        return MovedStore(memory_stores(), AllInRedis("cassandra"))


@pytest.fixture
def stores():
    return memory_stores()


def load(store, view, cell, cut=0, publish=True):
    version = Version(view, store.begin_load(view).number, cut)
    store.write_tail(version, [(b"k", cell)])
    if publish:
        store.publish(version)
    return version


def read(store, *views):
    return [cells and cells.tail for cells in store.reads.read([(v, b"k") for v in views], 9)]


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(2))
def test_moved_values_equal_the_oracle(stores, seed):
    assert any("moved" in reason for reason in BatchMoves(seed, stores).run(25))


@pytest.mark.thorough
@settings(max_examples=max(2, settings().max_examples // 20))
@given(seed=st.integers(0, 10**6))
def test_streamed_values_are_exact_throughout_moves(tmp_path_factory, seed):
    StreamMoves(seed, memory_stores(), tmp_path_factory.mktemp("stream")).run(12)


def test_a_request_calls_each_store_once(stores):
    store = open_store(stores, a="redis", c="redis")
    for view in "abc":
        load(store, view, view.encode())
    read(store, *"abc")
    for backend in stores.values():
        backend.calls.clear()
    assert read(store, *"abca") == [b"a", b"b", b"c", b"a"]
    assert [backend.calls for backend in stores.values()] == [["read"], ["read"], []]


@pytest.mark.parametrize(("down", "up"), [("redis", "cassandra"), ("cassandra", "redis")])
def test_an_outage_affects_only_the_views_in_that_store(stores, down, up):
    idle_reader = open_store(stores, a=down, b=up)
    for view in "ab":
        load(open_store(stores, a=up, b=down), view, b"old")
        read(idle_reader, view)
        load(open_store(stores, a=down, b=up), view, b"moved")
    stores[down].is_down = True
    load(open_store(stores, b=up), "b", b"new")
    for store in (idle_reader, open_store(stores, a=down, b=up)):
        assert read(store, "a", "b") == [None, b"new"]
        with pytest.raises(Unavailable):
            store.read([("a", b"k"), ("b", b"k")], 9)
    with pytest.raises(Unavailable):
        load(open_store(stores, a=up), "a", b"a second owner")


def test_a_view_in_an_unconfigured_store_is_an_error(stores):
    old_process = open_store({"cassandra": stores["cassandra"]})
    load(old_process, "a", b"old")
    assert read(old_process, "a") == [b"old"]
    load(open_store(stores, a="redis"), "a", b"new")
    for call in (read, PlacedStore.begin_load, lambda store, view: store.erase(view, [b"k"])):
        with pytest.raises(Unavailable, match=r"Add redis to online\.other_stores"):
            call(old_process, "a")


def test_a_leftover_in_a_former_default_store_is_not_served(stores):
    load(open_store({"redis": stores["redis"]}), "a", b"leftover")
    load(open_store({"cassandra": stores["cassandra"]}), "a", b"current")
    assert read(open_store(stores, a="redis"), "a") == [b"current"]


@pytest.mark.parametrize(("cut", "expected"), [(1, b"moved"), (3, b"restored")])
def test_the_newer_copy_wins_after_a_restore(stores, cut, expected):
    load(open_store(stores, a="redis"), "a", b"moved", cut=2)
    stores["cassandra"] = MemoryStore()
    load(open_store({"cassandra": stores["cassandra"]}), "a", b"restored", cut)
    assert read(open_store(stores, a="redis"), "a") == [expected]
    load(open_store(stores, a="redis"), "a", b"new", cut=4)
    assert read(open_store(stores), "a") == [b"new"]


@pytest.mark.parametrize("target", ["redis", "cassandra", "embedded"])
def test_a_view_can_be_reloaded_after_its_store_lost_all_data(stores, target):
    load(open_store(stores, a="redis"), "a", b"lost")
    stores["redis"] = MemoryStore()
    assert open_store(stores).read([("a", b"k")], 9)[0].version is None
    load(open_store(stores, a=target), "a", b"new")
    assert read(open_store(stores), "a") == [b"new"]


def test_a_rollback_cannot_revive_the_old_copy(stores):
    store = open_store(stores)
    old_version = load(store, "a", b"old")
    read(store, "a")
    load(open_store(stores, a="redis"), "a", b"new")
    with pytest.raises(NotFound):
        store.publish(old_version)
    assert read(store, "a") == [b"new"]
    assert stores["cassandra"].erase("a", [b"k"]) == 0


def test_an_erasure_covers_an_unfinished_move(stores):
    load(open_store(stores), "a", b"old")
    load(open_store(stores, a="redis"), "a", b"new", publish=False)
    assert open_store(stores).views() == ("a",)
    assert open_store(stores).erase("a", [b"k"]) == 2


def test_an_abandoned_move_is_removed_once_its_store_is_back(stores):
    load(open_store(stores, a="redis"), "a", b"abandoned", publish=False)
    for is_down in (True, False):
        stores["redis"].is_down = is_down
        load(open_store(stores), "a", b"new")
    assert stores["redis"].erase("a", [b"k"]) == 0
