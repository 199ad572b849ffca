"""Caches do not hide a stream's last events from the features that are about them."""

from unittest.mock import Mock

import pytest

import tondo.features as f
from tondo.features.definitions.serial import to_data
from tondo.features.durations import DAY, MINUTE, SECOND
from tondo.features.online.store import EntityCells, Version
from tondo.features.online.view_ids import view_id
from tondo.features.testing import ManualClock
from tondo.serving.models.loader import ReplicaLoader

X, SCHEMA = f.col("x"), {"k": str, "x": float, "at": "time"}


@pytest.mark.parametrize("stream", ["s", None])
@pytest.mark.parametrize(
    "feature",
    [f.count().including_request(), f.sum(X - f.previous(X)).including_request() + 1],
)
def test_only_these_views_are_read_again_after_a_flush(feature, stream):
    source = f.Source("s", table="lake.s", stream=stream, event_time="at", schema=SCHEMA)
    views = [
        f.FeatureView(name, entity=f.Entity("k", "k"), source=source, features={"n": each})
        for name, each in (("latest", feature), ("other", f.sum(X).over(f.events(3))))
    ]
    store, shared, clock = Mock(), Mock(), ManualClock(DAY)
    store.read.side_effect = shared.read.side_effect = lambda entities, _: [
        EntityCells(Version(view, 1, DAY)) for view, _ in entities
    ]
    loader = ReplicaLoader(store, shared, clock, cache_us=MINUTE, shared_us=5 * MINUTE)
    reader = loader.service(to_data(f.resolve(f.Library(), f.FeatureService("s", views)))).reader
    for pause in (0, 1_000, SECOND):
        clock.advance(pause)
        reader.read([{"k": "a"}], [clock.now()])
    reads = [[view for view, _ in call.args[0]] for call in store.read.call_args_list]
    ids = [*map(view_id, views)]
    assert (reads, shared.read.call_count) == (([ids, ids[:1]], 0) if stream else ([], 1))
