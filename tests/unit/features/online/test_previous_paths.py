"""Previous events survive pruned scans, split tasks, refreshes and restarts."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest

from tests.support.features.previous_world import World
from tondo import features as f
from tondo.features.batch.view_test import events_table
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.join import join_local
from tondo.features.offline.joining import staged_join
from tondo.features.offline.lake import source_table_spec
from tondo.features.online.loading import entity_histories, event_shuffle, tail_cells
from tondo.features.values.dtypes import to_arrow

SOURCE = f.Source("s", table="lake.s", event_time="at", schema={"k": str, "x": int, "at": "time"})
VIEW = f.FeatureView(
    "v",
    entity=f.Entity("k", key="k"),
    source=SOURCE,
    features={"old": f.first(f.previous(f.col("x")), k=9).over(12_000)},
)
REQUESTS = [{"k": "a"}, {"k": "b"}]


def event(x: int, at: int, key: str = "a") -> dict[str, Any]:
    return {"k": key, "x": x, "at": at}


@pytest.fixture
def stream(tmp_path: Path) -> Iterator[World]:
    with closing(
        World(tmp_path, replace(VIEW, source=replace(SOURCE, stream="s", available_at="")))
    ) as world:
        yield world


@pytest.mark.parametrize("is_external", [False, True])
def test_a_staged_join_reads_events_before_the_window(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_external: bool
) -> None:
    monkeypatch.setattr(staged_join, "TASK_ROWS", 2)
    events = events_table(SOURCE, [event(n, n * 50_000) for n in range(20)])
    lake, view = IcebergLake(tmp_path / "lake"), VIEW
    if is_external:
        pq.write_to_dataset(events, tmp_path / "s")
        view = replace(VIEW, source=replace(SOURCE, table="", at=f.Parquet(tmp_path / "s")))
    else:
        lake.create(source_table_spec(SOURCE))
        lake.append(SOURCE.table, events)
    times = pa.array([n * 50_000 + 1 for n in range(10, 20)], to_arrow("time"))
    plan = f.resolve(f.Library.from_definitions([view]), f.FeatureService("s", [view]))
    spine, out = pa.table({"k": ["a"] * 10, "event_time": times}), tmp_path / "out.parquet"
    join_local(plan, lake, spine, out, always_staged=True)
    assert pq.read_table(out)["v__old"].to_pylist() == [[n] for n in range(9, 19)]


def test_a_backfill_rewrites_only_its_entity(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(Path(), VIEW)
    world.load([event(1, 0), event(3, 19_000), event(4, 0, "b"), event(5, 19_000, "b")])
    world.publish()
    world.load([event(2, 100)])
    assert world.publish().updated_keys == 1
    assert world.publish().updated_keys == 0
    assert world.check(REQUESTS) == [[2]]
    monkeypatch.setattr(entity_histories, "MAX_HISTORY_ROWS", 3)
    world.load([event(9, 200)])
    assert "too many events" in world.publish().full_load_reason
    assert world.check(REQUESTS) == [[9]]


def test_a_shuffled_history_keeps_old_events(
    stream: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tail_cells, "IN_MEMORY_ROWS", 2)
    monkeypatch.setattr(event_shuffle, "TASK_ROWS", 2)
    chunks = entity_histories.chunks_before_cut

    def single_rows(*args: Any) -> Iterator[pa.Table]:
        return (table.slice(n, 1) for table in chunks(*args) for n in range(table.num_rows))

    monkeypatch.setattr(entity_histories, "chunks_before_cut", single_rows)
    stream.push([event(n, -50_000 - n, key) for n in (1, 2, 3) for key in "ab"])
    stream.publish()
    stream.push([event(7, 0), event(8, 0, "b")])
    assert stream.check(REQUESTS) == [[1]]


def test_a_batch_is_ordered_across_restarts(stream: World) -> None:
    stream.publish()
    stream.push([event(3, -1), event(1, -3), event(4, 0), event(2, -2)])
    for _ in range(3):
        stream.read(0, 1, is_flushed=True)
        stream.close()
    assert stream.check(REQUESTS) == [[1, 2, 3]]


def test_an_older_event_at_the_same_append_time_corrects_the_head(stream: World) -> None:
    stream.publish()
    stream.push([event(2, 0)])
    (processor,) = stream.processors(stream.view.source)
    processor.catch_up(1, stream.clock.now())  # unlike a worker's step, this does not wait
    stream.push([event(1, -5)], later=0)
    stream.read(0, 9, is_flushed=True)
    assert stream.check(REQUESTS) == [[1]]


def test_a_later_append_does_not_change_what_was_served(stream: World) -> None:
    """Appends share their time if a writer's clock is behind, even in a single partition."""
    stream.publish()
    stream.push([event(2, 0)])
    stream.read(0, 9, is_flushed=True)
    stream.push([event(1, -5)], later=0)
    assert stream.check(REQUESTS) == [[2]]


def test_a_head_is_built_from_events_that_left_the_log(
    stream: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    stream.push([event(1, 0)])
    stream.push([event(3, 0), event(2, -1)], later=1_000)
    stream.push([event(4, 0)])
    stream.catch_up()
    offset_at = stream.logs["s"].offset_at
    monkeypatch.setattr(stream.logs["s"], "offset_at", lambda *args: max(2, offset_at(*args)))
    stream.publish(back=500)
    assert stream.check(REQUESTS) == [[1, 2, 3]]


def test_a_duplicate_is_not_a_previous_event_after_its_original_left_the_lake(
    tmp_path: Path,
) -> None:
    schema = {**SOURCE.columns, "id": "str"}
    source = replace(SOURCE, stream="s", available_at="", event_id="id", schema=schema)
    with closing(World(tmp_path, replace(VIEW, source=source))) as world:
        world.push([event(1, 0) | {"id": "1"}])
        world.push([event(2, 0) | {"id": "2"}])
        world.catch_up()
        world.lake.erase(source.table, ["id"], lambda rows: pc.equal(rows["id"], "1"))
        world.publish()
        world.push([event(1, 0) | {"id": "1"}])
        world.push([event(3, 0) | {"id": "3"}])
        assert world.check(REQUESTS) == [[2]]
        world.push([event(4, 0) | {"id": "4"}])
        world.publish(back=3)  # replays events whose ids are already saved
        assert world.check(REQUESTS) == [[2, 3]]
