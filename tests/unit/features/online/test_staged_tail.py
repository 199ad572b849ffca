"""A load that is split into tasks produces the same cells as one in memory."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import cloudpickle
import pytest

from tests.support.features.materialize import NAME, SOURCE, VIEW
from tests.support.features.staged_tail import KEYS, events, reference_cells
from tondo.features import FeatureView, Source, col, count, histogram, last, mean
from tondo.features.algebra.view import valid_events
from tondo.features.batch.hashing import hash_rows
from tondo.features.batch.view_test import events_table
from tondo.features.durations import Duration
from tondo.features.errors import DamagedData, Unavailable
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.shuffle.exchange import open_exchange
from tondo.features.online.loading import event_shuffle, full_load
from tondo.features.online.loading.cell_tasks import compute_cells_with_spill
from tondo.features.online.loading.tail_cells import tail_cells
from tondo.features.online.materialize import materialize
from tondo.features.online.memory import MemoryStore

CUT = 80_000
EVENTS = events(4_000)
EVENTS_BEFORE_CUT = events_table(SOURCE, [event for event in EVENTS if event["known"] < CUT])
WINDOWS = {"count": count().over(2_000), "mean": mean(col("x")).over(12_500)}


@pytest.fixture(autouse=True)
def small_tasks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Splits a few thousand events into many tasks."""
    monkeypatch.setattr(full_load, "IN_MEMORY_ROWS", 1_700)
    monkeypatch.setattr(event_shuffle, "TASK_ROWS", 400)


@pytest.fixture(scope="module")
def lake(tmp_path_factory: pytest.TempPathFactory) -> IcebergLake:
    """A lake that no test modifies."""
    return create_lake(tmp_path_factory.mktemp("lake"))


def create_lake(folder: Path) -> IcebergLake:
    """Creates a lake with the events in five files."""
    lake = IcebergLake(folder)
    lake.create(source_table_spec(SOURCE))
    for start in range(0, len(EVENTS), 800):
        lake.append(SOURCE.table, events_table(SOURCE, EVENTS[start : start + 800]))
    return lake


def run_like_a_cluster(stage: str, task: Any, work: Any) -> list[Any]:
    """Serializes tasks and results, and runs the tasks in reverse order."""
    task, work = cloudpickle.loads(cloudpickle.dumps((task, list(work))))
    return [cloudpickle.loads(cloudpickle.dumps(task(item))) for item in work[::-1]][::-1]


def load(view: FeatureView, lake: IcebergLake, folder: Path) -> list[Any]:
    """Returns the cells of the lake's latest snapshot."""
    snapshot = lake.describe(SOURCE.table).snapshot or 0
    return [*full_load.cells_before_cut(view, lake, snapshot, CUT, str(folder), run_like_a_cluster)]


def spill(view: FeatureView, table: Any, folder: Path) -> list[Any]:
    """Returns the cells of a table that arrives in blocks, the last of which is empty."""
    blocks = (table.slice(start, 900) for start in range(0, table.num_rows + 900, 900))
    return [*compute_cells_with_spill(view, blocks, CUT, folder, run_like_a_cluster)]


def expected_cells(view: FeatureView) -> list[Any]:
    """Computes the cells one event at a time."""
    return reference_cells(view, valid_events(EVENTS_BEFORE_CUT, view.source), CUT)


@pytest.mark.sampled
@pytest.mark.parametrize("features", [VIEW.features, WINDOWS, {"id": last(col("id"))}])
@pytest.mark.parametrize("event_id", ["id", None, ("id", "k"), "at"])
def test_tasks_produce_the_reference_cells(
    lake: IcebergLake, tmp_path: Path, event_id: Any, features: Any
) -> None:
    """Also if the winner of an id belongs to another entity or is older than every window."""
    view = replace(VIEW, source=replace(SOURCE, event_id=event_id), features=features)
    expected = expected_cells(view)
    assert len(expected) > 290
    assert load(view, lake, tmp_path) == expected
    assert not [*tmp_path.glob("block-*")], "tasks read the lake's files, not copies"
    (tmp_path / "spill").mkdir()
    assert spill(view, EVENTS_BEFORE_CUT, tmp_path / "spill") == expected


def test_hash_collisions_lose_no_events(
    lake: IcebergLake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Hashes only select the events whose ids are compared."""
    monkeypatch.setattr(event_shuffle, "hash_rows", lambda columns: hash_rows(columns) % 7)
    assert load(VIEW, lake, tmp_path) == expected_cells(VIEW)


def test_unreachable_events_are_not_shuffled(lake: IcebergLake, tmp_path: Path) -> None:
    """Each of the three chunks keeps one per entity."""
    features = {"count": count().over(1_000)}
    load(replace(VIEW, source=replace(SOURCE, event_id=None), features=features), lake, tmp_path)
    rows = sum(open_exchange(path).read_all().num_rows for path in tmp_path.glob("events-*"))
    assert len(KEYS) < rows < 3 * len(KEYS) + 50


def test_no_events_produce_no_cells(tmp_path: Path) -> None:
    """With an empty block, or with none at all."""
    assert spill(VIEW, EVENTS_BEFORE_CUT.slice(0, 0), tmp_path) == []
    assert [*compute_cells_with_spill(VIEW, [], CUT, tmp_path, run_like_a_cluster)] == []


def test_ties_between_facts_are_broken_by_unread_columns(tmp_path: Path) -> None:
    """So the shuffle must keep these columns."""
    source = Source("facts", table="lake.facts", schema={"k": str, "id": str, "x": float})
    view = replace(VIEW, source=source, features={"x": last(col("x"))})
    times = {source.event_time: 1, source.available_at: 1}
    rows = [{name: event[name] for name in ("k", "id", "x")} | times for event in EVENTS]
    table = events_table(source, rows)
    assert spill(view, table, tmp_path) == [*tail_cells(view, table, CUT)]


def test_joined_columns_survive_the_shuffle(tmp_path: Path) -> None:
    """They are not in the source's own schema."""
    source = replace(SOURCE, name="joined", table="lake.joined", stream=None, joins=[VIEW])
    name = next(name for name, dtype in source.joined.items() if dtype == "float")
    view = replace(VIEW, name="outer", source=source, features={"mean": mean(col(name))})
    table = EVENTS_BEFORE_CUT.append_column(name, EVENTS_BEFORE_CUT.column("x"))
    assert spill(view, table, tmp_path) == reference_cells(view, valid_events(table, source), CUT)


def test_materialization_reports_progress_and_cleans_up(lake: IcebergLake, tmp_path: Path) -> None:
    """The last stage has several tasks."""
    stages: list[tuple[str, int, int]] = []
    outcome = materialize(
        *(VIEW, lake, MemoryStore(), CUT),
        now=90_000,
        progress=lambda *step: stages.append(step),
        scratch=tmp_path,
    )
    assert outcome.keys == len(expected_cells(VIEW))
    assert stages[-1][0] == "materialize entities"
    assert stages[-1][1] == stages[-1][2] > 3
    assert [*tmp_path.iterdir()] == []


@pytest.mark.parametrize("feature", [histogram(col("n")), count().by("n"), mean(col("n") * 2**62)])
def test_errors_of_all_tasks_are_reported(tmp_path: Path, feature: Any) -> None:
    source = Source("s", table="lake.s", event_time="at", schema={"k": str, "n": int, "at": "time"})
    sizes = {"a": 1_001, "b": 1_001, "c": 1_001, "d": 2}
    rows = [{"k": key, "n": n, "at": 1} for key, size in sizes.items() for n in range(size)]
    lake, view = IcebergLake(tmp_path), replace(VIEW, source=source, features={"f": feature})
    lake.create(source_table_spec(source))
    lake.append(source.table, events_table(source, rows))
    (remark,) = materialize(view, lake, MemoryStore(), CUT, now=CUT, run=run_like_a_cluster).remarks
    assert ":f in 3 of 4 entities" in str(remark)


def test_tasks_read_columns_that_iceberg_escapes(tmp_path: Path) -> None:
    schema = {"k": str, "cart.total": float, "at": "time"}
    source = Source("s", table="lake.s", event_time="at", schema=schema)
    view = replace(VIEW, source=source, features={"f": mean(col("cart.total"))})
    rows = events_table(source, [{"k": "a", "cart.total": 1.5, "at": 1}] * 2_000)
    lake = IcebergLake(tmp_path / "lake")
    lake.create(source_table_spec(source))
    snapshot = lake.append(source.table, rows)
    cells = full_load.cells_before_cut(view, lake, snapshot, CUT, str(tmp_path), run_like_a_cluster)
    assert list(cells) == reference_cells(view, rows, CUT)


def test_duplicate_windows_span_tasks(lake: IcebergLake, tmp_path: Path) -> None:
    view = replace(VIEW, source=replace(SOURCE, duplicates_within=Duration(20_000)))
    assert load(view, lake, tmp_path) == expected_cells(view) != expected_cells(VIEW)


def test_a_task_names_a_damaged_or_missing_file(tmp_path: Path) -> None:
    """The errors are those of a scan."""
    lake = create_lake(tmp_path / "lake")
    path = Path(lake.files(SOURCE.table)[0].path.removeprefix("file://"))
    path.write_bytes(path.read_bytes()[:100])
    with pytest.raises(DamagedData, match=path.name):
        load(VIEW, lake, tmp_path)
    path.unlink()
    with pytest.raises(Unavailable, match=path.name):
        load(VIEW, lake, tmp_path)


def test_a_failure_leaves_nothing(lake: IcebergLake, tmp_path: Path) -> None:
    """Neither a version nor files."""
    store = MemoryStore()

    def failing(stage: str, task: Any, work: Any) -> Any:
        task(work[0])
        raise Unavailable("a task failed")

    with pytest.raises(Unavailable, match="a task failed"):
        materialize(VIEW, lake, store, CUT, now=90_000, run=failing, scratch=tmp_path)
    assert store.versions(NAME) == ()
    assert [*tmp_path.iterdir()] == []
