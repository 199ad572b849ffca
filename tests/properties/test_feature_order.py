"""Readers and writers of one view id agree, whatever order each has the features in."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import orjson
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

import tondo.features as f
from tests.support.features.memory_log import MemoryLog
from tondo.features.algebra.layouts import algebra_for_layout, layout_of
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.serial import to_data
from tondo.features.durations import DAY, MINUTE
from tondo.features.errors import DamagedData
from tondo.features.offline.memory import MemoryLake
from tondo.features.online import catalog
from tondo.features.online.materialize import MaterializeOutcome, materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Version
from tondo.features.online.reader import FeatureReader
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.processor import StreamProcessor
from tondo.features.testing import ManualClock

ENTITY = f.Entity("k", key="k")
SCHEMA = {"k": str, "a": float, "b": float, "at": "time", "known": "time"}
SOURCE = f.Source(
    "s", table="lake.s", stream="s", event_time="at", available_at="known", schema=SCHEMA
)
A, B = f.col("a"), f.col("b")
FEATURES: dict[str, Any] = {
    "a": f.sum(A),
    "b": f.sum(B),
    "also_a": f.sum(A),
    "hour_a": f.max(A).over(f.hours(1)),
    "hour_b": f.max(B).over(f.hours(1)),
    "day": f.count().over(f.days(1)),
    "recent": f.last(B, k=3),
    "variance": f.variance(A).over(f.days(1)),
    "shifted": f.sum(B).over(f.hours(1), ending=f.hours(1)),
    "shifted_more": f.sum(B).over(f.hours(1), ending=f.hours(2)),
    "mean_of_two": f.mean(A).over(f.events(2)),
    "max_of_two": f.max(A).over(f.events(2)),
    "decayed": f.decayed_sum(B, half_life=f.hours(1)),
    "with_request": f.sum(A).over(f.events(3)).including_request(),
    "ratio": f.sum(A) / f.min(B),
    "spread": f.max(B) - f.min(B),
    "age": f.query_time() - f.last(f.col("at")),
}
NAMES = list(FEATURES)
ORDERS = st.permutations(NAMES)


def build_view(order: Sequence[str]) -> f.FeatureView:
    return f.FeatureView(
        "v", entity=ENTITY, source=SOURCE, features={n: FEATURES[n] for n in order}
    )


class Pipeline:
    """Streams, materializes and reads a view. Each step can use another definition of it."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.clock = folder, ManualClock(1_700_000_000_000_000)
        self.store, self.lake = MemoryStore(), MemoryLake()
        self.logs = {name: MemoryLog(1, self.clock) for name in "st"}
        self.rows: list[dict[str, Any]] = []

    def stream(self, view: f.FeatureView, ahead: int = 0) -> None:
        """Appends an event, and processes it with a processor restored from the checkpoint."""
        self.clock.advance(MINUTE)
        number, now = len(self.rows) + 1.0, self.clock.now()
        row = {"k": "x", "a": number, "b": 100 * number, "at": now + ahead}
        self.rows.append(row | {"known": now})
        log = self.logs[view.source.name]
        log.append(0, [row])
        processor = StreamProcessor(
            view.source,
            [view],
            0,
            log=log,
            checkpoint=Checkpoint(self.folder / view.source.name),
            store=self.store,
            lake=self.lake,
            open_log=lambda source: self.logs[source.name],
        )
        processor.step()
        processor.land()
        processor.close()
        self.clock.advance(MINUTE)

    def load(self, view: f.FeatureView) -> MaterializeOutcome:
        return materialize(view, self.lake, self.store, self.clock.now(), now=self.clock.now())

    def reader(self, view: f.FeatureView, refs: str) -> FeatureReader:
        plan = resolve(Library.from_definitions([view]), refs)
        return FeatureReader(plan, self.store, cache_us=MINUTE, clock=self.clock)


@pytest.mark.thorough
@settings(max_examples=25, deadline=None)
@given(ORDERS, st.lists(st.tuples(ORDERS, ORDERS, st.booleans()), min_size=1, max_size=3), ORDERS)
@example(NAMES, [(NAMES, NAMES[::-1], False), (NAMES[::-1], NAMES, False)], NAMES[::-1])
def test_values_do_not_depend_on_any_order(
    first_order: list[str], steps: list[tuple[list[str], list[str], bool]], read_order: list[str]
) -> None:
    with TemporaryDirectory() as folder:
        pipeline, view = Pipeline(Path(folder)), build_view(read_order)
        subset = read_order[::3]
        readers = [
            (read_order, pipeline.reader(view, "v:*")),
            (subset, pipeline.reader(view, ",".join(f"v:{name}" for name in subset))),
        ]
        pipeline.stream(build_view(first_order))
        pipeline.load(build_view(first_order))
        for load_order, stream_order, is_future in steps:
            pipeline.load(build_view(load_order))
            pipeline.stream(build_view(first_order), ahead=30 * MINUTE * is_future)
            pipeline.stream(build_view(stream_order))
            for delay in (0, 1, 90 * MINUTE):  # computed, memoized, and partly recomputed
                time = pipeline.clock.now() + delay
                expected = view.test(pipeline.rows, time, request={"a": 7.0})
                for names, reader in readers:
                    (served,) = reader.read([{"k": "x", "a": 7.0}], [time])
                    assert list(served.values) == [expected[name] for name in names]


def test_only_the_first_load_after_a_reorder_is_full(tmp_path: Path) -> None:
    pipeline, reordered = Pipeline(tmp_path), build_view("ba")
    pipeline.stream(reordered)
    pipeline.load(build_view("ab"))
    assert "reordered" in pipeline.load(reordered).full_load_reason
    assert "reordered" not in pipeline.load(reordered).full_load_reason


@pytest.mark.parametrize("new_order", [["b", "a"], ["day", "b", "a"]])
def test_a_joined_view_can_be_reordered(tmp_path: Path, new_order: list[str]) -> None:
    def joining(order: Sequence[str]) -> f.FeatureView:
        source = replace(SOURCE, name="t", table="lake.t", stream="t", joins=[build_view(order)])
        features = {name: f.sum(f.col(f"v__{name}")) for name in "ab"}
        return f.FeatureView("w", entity=ENTITY, source=source, features=features)

    pipeline, old_view, new_view = Pipeline(tmp_path), joining("ab"), joining(new_order)
    pipeline.stream(build_view("ab"))
    pipeline.stream(old_view)
    pipeline.load(old_view)
    pipeline.stream(old_view)
    pipeline.stream(new_view)
    (served,) = pipeline.reader(new_view, "w:*").read([{"k": "x"}], [pipeline.clock.now()])
    assert list(served.values) == [3, 300]


def test_previous_events_survive_a_reorder(tmp_path: Path) -> None:
    def changes(order: str) -> f.FeatureView:
        features = {name: f.sum(f.col(name) - f.previous(f.col(name))) for name in order}
        return replace(build_view("a"), features=features)

    pipeline = Pipeline(tmp_path)
    pipeline.stream(changes("ab"))
    pipeline.load(changes("ab"))
    pipeline.stream(changes("ab"))
    pipeline.stream(changes("ba"))
    (served,) = pipeline.reader(changes("ba"), "v:*").read([{"k": "x"}], [pipeline.clock.now()])
    assert list(served.values) == [200, 2]


def test_the_spelling_of_a_duration_does_not_change_the_cells() -> None:
    def composed(window: int, delay: int) -> f.FeatureView:
        def count_late(window: int, delay: int) -> Any:
            return f.count().where(f.col("known") > f.col("at") + delay).over(window)

        ratio = count_late(f.seconds(60), f.days(1)) / count_late(window, delay) + f.sum(A)
        return f.FeatureView("v", entity=ENTITY, source=SOURCE, features={"ratio": ratio})

    views = [composed(w, d) for w in (f.minutes(1), 60_000_000) for d in (f.days(1), f.hours(24))]
    views += [from_data(to_data(view)) for view in views]
    assert len({view.fingerprint for view in views}) == 1
    assert {tuple(view.aggregations) for view in views} == {("ratio#1", "ratio#2")}


@pytest.mark.parametrize("window", [f.minutes(1), 60_000_000])
def test_shifted_windows_share_storage_however_they_are_spelled(window: int) -> None:
    features = {
        "a": f.count().over(f.minutes(1), ending=f.minutes(1)),
        "b": f.count().over(window, ending=f.minutes(2)),
    }
    view = replace(build_view("a"), features=features)
    assert algebra_for_layout(view, "").slots.owners == (1, 1)


def test_a_layout_for_other_aggregations_is_rejected() -> None:
    with pytest.raises(DamagedData, match="do not match"):
        algebra_for_layout(build_view("ab"), layout_of(build_view(NAMES)))


@pytest.mark.parametrize("layout", ["", "1,0"])
def test_earlier_releases_can_read_a_version_with_a_layout(layout: str) -> None:
    entries = (catalog.VersionEntry(Version("v", 1, DAY, layout=layout)),)
    raw = catalog.encode_entries(entries)
    assert catalog.decode_entries(raw) == entries
    assert "layout" not in orjson.loads(raw[4:])[0]["version"]
