"""What a replica reads for a service: the store, or the caches before it."""

from __future__ import annotations

import gc
import weakref
from pathlib import Path

import pytest

from tests.support.features.online_commands import installation
from tests.support.features.online_world import VIEW, Store, plan
from tests.unit.conftest import Exporter
from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.features import Entity, FeatureService, FeatureView, Source, count
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.serial import to_data
from tondo.features.durations import MINUTE
from tondo.features.testing import ManualClock
from tondo.serving.models.loader import ReplicaLoader


@pytest.mark.parametrize(
    ("window", "stream", "is_cached"), [(5, "s", False), (6, "s", True), (5, None, True)]
)
def test_shared_caches_are_not_older_than_a_streamed_window(
    window: int, stream: str | None, is_cached: bool
) -> None:
    """Whoever counts the events of five minutes is not answered by cells of five minutes ago."""
    source = Source("s", table="lake.s", stream=stream, event_time="at", available_at="known",
                    schema={"k": str, "at": "time", "known": "time"})  # fmt: skip
    view = FeatureView("v", entity=Entity("k", key="k"), source=source,
                       features={"n": count().over(window * MINUTE)})  # fmt: skip
    library = Library.from_definitions([view, FeatureService("svc", [view])])
    store, cached = Store(), Store()
    loader = ReplicaLoader(store, cached, ManualClock(0), cache_us=0, shared_us=5 * MINUTE)
    loader.service(to_data(resolve(library, "svc"))).reader.read([{"k": "a"}], [0])
    assert (len(store.asked), len(cached.asked)) == (not is_cached, is_cached)


def test_a_reader_is_shared_and_goes_with_the_last_who_has_it() -> None:
    """The cells in its cache are not in the budget for models: they must not outlive them."""
    loader = ReplicaLoader(Store(), Store(), ManualClock(0), cache_us=MINUTE, shared_us=MINUTE)
    data = to_data(plan(VIEW))
    one, other = loader.service(data), loader.service(data)
    assert one.reader is other.reader
    assert one.plan is other.plan
    reader = weakref.ref(one.reader)
    del one, other
    gc.collect()
    assert reader() is None
    assert loader.service(data).reader.read([{"k": "a"}], [0])


def test_a_replica_starts_without_snapshots_for_outages(tmp_path: Path) -> None:
    """What is for the day when the store is out must not be what takes predictions down."""
    platform = installation(tmp_path, store="redis")
    platform.home.outage.mkdir()
    (platform.home.outage / "versions.lmdb").write_bytes(b"damaged" * 2_000)
    create_replica(platform, Exporter()).close()
