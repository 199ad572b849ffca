"""The event log names every entity whose head a stream worker has changed."""

import pytest

from tests.support.features.pings import ping, ping_view, published
from tondo.features import Entity, FeatureView, col, count
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.copying.changes import view_changes
from tondo.features.online.copying.store import FeatureCopy
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Head, Version
from tondo.features.online.view_ids import view_id
from tondo.features.stream.changed_keys import keys_with_events
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.embedded import EmbeddedLog
from tondo.features.stream.processor import StreamProcessor
from tondo.features.testing import ManualClock
from tondo.features.values.keys import key_bytes

VIEW = ping_view(1)


@pytest.fixture
def open_log(tmp_path):
    return lambda: EmbeddedLog(tmp_path / "log", 1, clock=ManualClock(10**9))


def test_a_copy_that_follows_the_log_equals_the_store(open_log, tmp_path):
    log, store, version = open_log(), MemoryStore(), Version(view_id(VIEW), 1, 0, 1)
    published(store, version)
    copy, entities = FeatureCopy(tmp_path / "copy.db"), []
    entities += [(version.view, key_bytes([f"k0.{number}"])) for number in range(7)]
    counts = []

    def changed_keys(start, end):
        counts.append(len(keys := keys_with_events(VIEW, open_log, start, end)))
        return keys

    with Checkpoint(tmp_path / "checkpoint") as checkpoint:
        processor = StreamProcessor(
            VIEW.source, [VIEW], 0, log=log, store=store, checkpoint=checkpoint, lake=MemoryLake()
        )
        for start in range(0, 60, 2):
            processor.catch_up(log.append(0, [ping(0, start), ping(0, start + 1)]), 0)
            since = copy.state(version.view)
            copy.apply(view_changes(store, version, since=since, changed_keys=changed_keys))
            assert copy.read(entities, 10**12) == store.read(entities, 10**12)
    assert counts == [2] * 29


@pytest.mark.parametrize(("key", "end"), [(7, 1), ("k", 2)], ids=["converted key", "missing event"])
def test_keys_are_unknown_if_the_log_does_not_show_them(open_log, key, end):
    log = open_log()
    log.append(0, [{**ping(0, 0), "k": key}])
    assert keys_with_events(VIEW, open_log, [Head(0)], [Head(end)]) is None


def test_computed_keys_are_unknown(open_log):
    entity = Entity("big", key="is_big", type=bool)
    view = FeatureView(
        "v",
        entity=entity,
        source=VIEW.source,
        key={"is_big": col("x") > 1},
        features={"n": count()},
    )
    assert keys_with_events(view, open_log, [Head(0)], [Head(0)]) is None
