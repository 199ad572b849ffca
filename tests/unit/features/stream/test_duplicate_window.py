"""A duplicate window bounds what a worker stores, and indexing does not stop the worker."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.features import stream_processor
from tests.support.features.stream_poison import POISON, deadly
from tests.support.features.stream_processor import NOW, SOURCE, VIEW, Bench
from tondo.actors.online.stream_worker import StreamWorker
from tondo.features import days
from tondo.features.algebra.state import EntityState
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.serial import to_canonical_json, to_data
from tondo.features.durations import DAY
from tondo.features.errors import DefinitionError
from tondo.features.offline.checks.stored_review import count_unmatched_before_images
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import source_table_spec
from tondo.features.online.materialize import materialize
from tondo.features.online.provenance import Version
from tondo.features.online.view_ids import view_id
from tondo.features.stream.id_index import IdIndex
from tondo.features.stream.joins import is_id_space

WINDOWED = replace(VIEW, source=replace(SOURCE, duplicates_within=days(1)))


@pytest.fixture
def bench(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Bench]:
    """A partition that had no window for its first event, and now serves an empty version."""
    bench: Any = Bench(tmp_path)
    bench.append({"id": "old"})
    bench.take_in()
    monkeypatch.setattr(stream_processor, "SOURCE", WINDOWED.source)
    bench.views, bench.lake = [WINDOWED], IcebergLake(tmp_path / "lake")
    bench.publish(Version(view_id(WINDOWED), 1, NOW + 2, 1, 0))
    bench.again()
    yield bench
    bench.processor.close()


def load_history(bench: Bench) -> Version:
    """Loads ids named after their age in days, and returns a version that has them."""
    times = {str(age): NOW - age * DAY for age in (0, 40, 80)}
    bench.lake.create(source_table_spec(SOURCE))
    for name, time in times.items():
        row = {"id": name, "k": "a", "x": 1.0, "at": time, "known": time}
        bench.lake.append(SOURCE.table, events_table(SOURCE, [row]))
    return Version(view_id(WINDOWED), 2, NOW + 2, 1, bench.lake.describe(SOURCE.table).snapshot)


def test_the_window_is_stored_only_if_set() -> None:
    """Other sources keep their fingerprints."""
    assert "duplicates_within" not in to_data(SOURCE)
    assert from_data(yaml.safe_load(to_canonical_json(to_data(WINDOWED)))) == WINDOWED
    assert WINDOWED.fingerprint != VIEW.fingerprint
    for window in (0, 60, -DAY):
        with pytest.raises(DefinitionError, match="duplicates_within"):
            replace(SOURCE, duplicates_within=window)


@pytest.mark.parametrize(("gap", "expected"), [(DAY, 0), (DAY + 1, 1)])
def test_a_retraction_that_counts_twice_is_reported(gap: int, expected: int) -> None:
    """Its second copy has no row left to retract."""
    source = replace(WINDOWED.source, schema={**SOURCE.columns, "was": bool}, before_image="was")
    rows = [
        {"id": name, "k": "a", "x": 1.0, "at": 0, "known": time, "was": name == "delete"}
        for name, time in [("insert", 0), ("delete", 1), ("delete", 1 + gap)]
    ]
    tables = [events_table(source, rows)]
    assert count_unmatched_before_images(lambda _: tables, source, ["k"], ["k"]) == expected


def test_the_checkpoint_forgets_old_ids(bench: Bench) -> None:
    """An id that returns every day stays a duplicate. Erasure recognizes the spaces."""
    for day in range(6):
        bench.append({"id": str(day)}, {"id": "daily"})
        bench.take_in()
        bench.clock.advance(DAY - 1)
    assert bench.value(WINDOWED) == 7
    spaces = [space for space in bench.checkpoint.spaces() if "ids" in space]
    assert [len([*bench.checkpoint.scan(space)]) for space in spaces] == [2, 2]
    assert all(map(is_id_space, spaces))


def test_a_quarantined_event_opens_no_window(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    """It is not in the lake, so its next copy counts."""
    monkeypatch.setattr(EntityState, "dump", deadly(ValueError))
    bench.append({"id": "1", "k": "p", "x": POISON}, {"id": "1"}, {"id": "1", "x": 0.0})
    bench.append({"id": "1"})
    bench.take_in()
    assert bench.value(WINDOWED) == bench.processor.stats()["duplicates"] == 1


def test_a_window_may_be_longer_than_the_calendar_before_it(bench: Bench) -> None:
    """Its start is used in scan conditions."""
    view = replace(VIEW, source=replace(SOURCE, duplicates_within=days(1_000_000)))
    load_history(bench)
    materialize(view, bench.lake, bench.store, NOW, now=NOW)
    assert materialize(view, bench.lake, bench.store, NOW + 1, now=NOW + 1).updated_keys == 1


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("is_reloaded", [False, True])
def test_events_flow_while_recent_files_are_indexed(
    bench: Bench, monkeypatch: pytest.MonkeyPatch, is_reloaded: bool
) -> None:
    """Another thread calls the worker during every read of the lake."""
    version, lake, counts = load_history(bench), bench.lake, []
    read, thresholds = lake.read, gc.get_threshold()
    worker = StreamWorker("tondo:stream:s:0", bench.again, None, 600, clock=bench.clock)

    def read_while_streaming(*args: Any, **options: Any) -> Any:
        bench.append({"id": "0"}, {"id": "40"})
        if is_reloaded and not counts:
            pool.submit(worker.reload).result(30)
        pool.submit(worker.catch_up, bench.log.end(0), 0).result(30)
        counts.append(bench.value(WINDOWED))
        return read(*args, **options)

    monkeypatch.setattr(lake, "read", read_while_streaming)
    try:
        with ThreadPoolExecutor(1) as pool:
            worker.start_head(asdict(version))
    finally:
        worker.close()
        gc.set_threshold(*thresholds)
    assert counts == [2] * (1 + is_reloaded)
    bench.publish(version)
    assert bench.value(WINDOWED) == 1
    (path,) = bench.folder.glob("checkpoint/.ids/*/*.ids")
    assert [segment.size for segment in IdIndex(path.parent).segments] == [1]
