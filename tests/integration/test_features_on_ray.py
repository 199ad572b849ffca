"""The feature store's long jobs on Ray: the same answers as in one process."""

from __future__ import annotations

import os
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import tondo.features.offline.joining.spine as spine_module
import tondo.features.offline.joining.staged_join as staged_module
from tests.support.features import materialize as online
from tests.support.features.staged_tail import events as random_events
from tests.support.features.staged_tail import reference_cells
from tondo.features import (
    Entity,
    Expect,
    FeatureService,
    FeatureView,
    Label,
    Library,
    RequestView,
    Source,
    col,
    count,
    distinct,
    hours,
    last,
    mean,
    ref,
    resolve,
    stddev,
)
from tondo.features.algebra.view import valid_events
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.plan import ServicePlan
from tondo.features.errors import BadInput, NotFound
from tondo.features.labels.engine import label_rows
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.ingest import StagedLoad, ingest
from tondo.features.offline.join import join_local
from tondo.features.offline.lake import source_table_spec
from tondo.features.on_ray.ingest import ingest_on_ray
from tondo.features.on_ray.runner import join_on_ray
from tondo.features.on_ray.task_runner import TaskRunner
from tondo.features.online.loading import event_shuffle, full_load
from tondo.features.testing import ManualClock

pytestmark = pytest.mark.usefixtures("ray_session")

NOW = datetime(2026, 1, 1, tzinfo=UTC)
CLOCK = ManualClock(int(NOW.timestamp()) * 1_000_000)

ROUTE = Entity("route", key=("carrier", "stop"), type=(str, int))
CALLS = Source(
    "calls",
    table="lake.calls",
    event_time="called_at",
    available_at="reported_at",
    event_id="call",
    bucket_by="carrier",
    schema={
        "call": str,
        "carrier": str,
        "stop": int,
        "delay": float,
        "called_at": datetime,
        "reported_at": datetime,
    },
)


def calls_plan() -> ServicePlan:
    """A bucketed key, a composite one, two roles, and a request view that reads both."""
    carrier = Entity("carrier", key="carrier")
    delay = col("delay")
    by_carrier = FeatureView("by_carrier", entity=carrier, source=CALLS, features={
        "mean_3h": mean(delay).over(hours(3)), "dev": stddev(delay), "last": last(delay),
        "kinds": distinct(col("stop")).over(hours(24)), "calls": count(),
    })  # fmt: skip
    by_route = FeatureView("by_route", entity=ROUTE, source=CALLS, features={
        "last_3": last(delay, k=3), "calls_6h": count().over(hours(6)),
    })  # fmt: skip
    leg = RequestView("leg", request={"miles": float}, features={
        "pace": col("miles") / ref("by_carrier:mean_3h"),
    })  # fmt: skip
    other = by_carrier.as_("other", key={"carrier": "partner"})
    service = FeatureService("calls", [by_carrier, by_route, other, leg])
    return resolve(Library.from_definitions([service]), "calls")


@pytest.fixture(scope="module")
def lake(tmp_path_factory: pytest.TempPathFactory) -> IcebergLake:
    """A lake of calls, beside its files; one in nine repeats an id, two are of the future."""
    random, folder = np.random.default_rng(11), tmp_path_factory.mktemp("calls")
    lake = IcebergLake(folder / "lake")
    for file in range(3):
        rows = []
        for i in range(2_000):
            called = NOW - timedelta(minutes=int(random.integers(0, 20_000)))
            number = file * 2_000 + i
            rows.append(
                {
                    "call": f"c{number - 1 if number % 9 == 0 else number}",
                    "carrier": None if i % 97 == 0 else f"c{random.integers(0, 40)}",
                    "stop": int(random.integers(0, 5)),
                    "delay": None if i % 13 == 0 else float(random.normal()),
                    "called_at": called,
                    "reported_at": called + timedelta(minutes=int(random.integers(-30, 300))),
                }
            )
        if file == 2:
            future = NOW + timedelta(days=2)
            rows += [{**rows[0], "called_at": future, "reported_at": future}] * 2
        path = folder / f"calls-{file}.parquet"
        pq.write_table(pa.Table.from_pylist(rows), path, row_group_size=500)
        ingest(lake, CALLS, [path], clock=CLOCK)
    return lake


def calls_spine(rows: int) -> pa.Table:
    """Rows that ask about known, unknown and null keys at any time."""
    random = np.random.default_rng(12)
    return pa.Table.from_pylist(
        [
            {
                "n": i,
                "partner": f"c{random.integers(0, 45)}",
                "asked_at": None if i % 101 == 0 else NOW - timedelta(seconds=int(s)),
                "carrier": None if i % 53 == 0 else f"c{random.integers(0, 45)}",
                "stop": int(random.integers(0, 6)),
                "miles": float(i % 7),
            }
            for i, s in enumerate(random.integers(0, 1_300_000, rows))
        ]
    )


@pytest.mark.thorough
@pytest.mark.parametrize("has_exchange", [False, True])
def test_ingest_on_ray_adds_what_ingest_adds(
    lake: IcebergLake, tmp_path: Path, has_exchange: bool
) -> None:
    """Row groups and files are staged in parallel, committed once, and known the next time."""
    files = sorted(lake.root.parent.glob("*.parquet"))
    told: list[tuple[str, int, int]] = []
    report = ingest_on_ray(
        tmp_path,
        CALLS,
        files,
        clock=CLOCK,
        progress=lambda *step: told.append(step),
        exchange=str(tmp_path / "exchange") if has_exchange else "",
    )
    assert (report.rows, report.refused) == (6_000, 2)
    added = IcebergLake(tmp_path)
    order = [(name, "ascending") for name in ("call", "called_at", "reported_at")]
    for table in ("lake.calls", "lake.calls_dead_letters"):
        assert added.describe(table).rows == lake.describe(table).rows
    assert added.scan("lake.calls").sort_by(order) == lake.scan("lake.calls").sort_by(order)
    assert ingest_on_ray(tmp_path, CALLS, files, clock=CLOCK).nothing_to_do
    assert told[-1][1:] == (3, 3)


@pytest.mark.thorough
def test_a_review_on_ray_sees_all_rows_and_can_stop_the_load(
    lake: IcebergLake, tmp_path: Path
) -> None:
    def refuse(load: StagedLoad) -> None:
        counts = [sum(map(len, read(["call"]))) for read in (load.rows.read, load.dead_letters)]
        raise BadInput(f"{load.report.rows} {counts}")

    files = sorted(lake.root.parent.glob("*.parquet"))
    with pytest.raises(BadInput, match=r"6000 \[6000, 2\]"):
        ingest_on_ray(tmp_path, CALLS, files, clock=CLOCK, review=refuse)
    assert not list(tmp_path.rglob("*.parquet"))
    for again in (False, True):
        ingest_on_ray(tmp_path, CALLS, files, clock=CLOCK, again=again)
        assert IcebergLake(tmp_path).describe("lake.calls_dead_letters").rows == 2


@pytest.mark.thorough
def test_uniqueness_on_ray_has_the_same_winners(lake: IcebergLake, tmp_path: Path) -> None:
    """Rows with one key are in different tasks."""
    source = replace(CALLS, expect=Expect(unique=("carrier", "stop")))
    files = sorted(lake.root.parent.glob("*.parquet"))
    local = ingest(IcebergLake(tmp_path / "local"), source, files, clock=CLOCK)
    report = ingest_on_ray(tmp_path / "ray", source, files[::-1], clock=CLOCK)
    assert report.broken_rules == local.broken_rules != {}
    order = [(name, "ascending") for name in ("call", "called_at", "reported_at")]
    one, other = (IcebergLake(tmp_path / name).scan("lake.calls") for name in ("local", "ray"))
    assert one.sort_by(order) == other.sort_by(order)


@pytest.mark.thorough
def test_a_bad_file_on_ray_leaves_nothing_behind(lake: IcebergLake, tmp_path: Path) -> None:
    """The error is the one that ingest gives, and no staged file stays on the disk."""
    bad, root = tmp_path / "bad.csv", tmp_path / "lake"
    bad.write_text(f"{','.join(CALLS.schema)}\nc,AA,1,soon,2026-01-01T00:00Z,2026-01-01T00:00Z\n")
    with pytest.raises(BadInput, match="row 1: 'soon' is not float"):
        ingest_on_ray(root, CALLS, [lake.root.parent / "calls-0.parquet", bad])
    assert IcebergLake(root).describe("lake.calls").rows == 0
    assert not list(root.rglob("*.parquet"))


@pytest.mark.parametrize("as_file", [False, True], ids=["table", "file"])
@pytest.mark.thorough
def test_the_join_on_ray_is_the_join_in_one_process(
    lake: IcebergLake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, as_file: bool
) -> None:
    """The same rows and values from many parts and buckets, with ids that repeat across them."""
    plan, spine = calls_plan(), calls_spine(3_000)
    monkeypatch.setattr(spine_module, "PART_ROWS", 700)
    monkeypatch.setattr(staged_module, "TASK_ROWS", 900)
    given: Any = spine
    if as_file:
        given = tmp_path / "spine.parquet"
        pq.write_table(spine, given, row_group_size=500)
    here = join_local(plan, lake, spine, tmp_path / "here.parquet", time_column="asked_at")
    there = join_on_ray(plan, lake.root, given, "asked_at", out=tmp_path / "there.parquet")
    assert (there.rows, there.snapshots) == (here.rows, here.snapshots) == (3_000, here.snapshots)
    found = pq.read_table(tmp_path / "there.parquet")
    expected = pq.read_table(tmp_path / "here.parquet")
    assert found.select(spine.column_names).equals(spine)
    assert found.equals(expected)
    assert {path.name for path in tmp_path.iterdir() if path.name.startswith(".")} == set()


@pytest.mark.thorough
def test_an_older_snapshot_is_read_again(lake: IcebergLake, tmp_path: Path) -> None:
    """A join that names its snapshots gives what it gave then, though rows have come since."""
    plan, spine, options = calls_plan(), calls_spine(200), {"time_column": "asked_at"}
    first = join_on_ray(plan, lake.root, spine, out=tmp_path / "a.parquet", **options)
    lake.append("lake.calls", lake.scan("lake.calls"), digest="again")
    options["snapshots"] = dict(first.snapshots)
    again = join_on_ray(plan, lake.root, spine, out=tmp_path / "b.parquet", **options)
    assert again.snapshots == first.snapshots
    assert (tmp_path / "a.parquet").read_bytes() == (tmp_path / "b.parquet").read_bytes()


@pytest.mark.thorough
def test_a_join_on_ray_that_fails_writes_nothing(lake: IcebergLake, tmp_path: Path) -> None:
    """A missing table and a wrong key are told as they are here, and leave nothing behind."""
    (tmp_path / "out").mkdir()
    out = tmp_path / "out" / "joined.parquet"
    with pytest.raises(NotFound, match=r"lake\.calls"):
        join_on_ray(calls_plan(), tmp_path / "lake", calls_spine(5), "asked_at", out=out)
    wrong = calls_spine(50).set_column(4, "stop", pa.array(["1"] * 50))
    with pytest.raises(BadInput, match="'stop'"):
        join_on_ray(calls_plan(), lake.root, wrong, "asked_at", out=out)
    assert list(out.parent.iterdir()) == []


@pytest.mark.thorough
def test_a_full_load_reads_the_lake_in_tasks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(full_load, "IN_MEMORY_ROWS", 900)
    monkeypatch.setattr(event_shuffle, "TASK_ROWS", 600)
    source, lake, cut = online.SOURCE, IcebergLake(tmp_path / "lake"), 1_000_000
    rows = events_table(source, random_events(2_000))
    lake.create(source_table_spec(source))
    snapshot = lake.append(source.table, [rows.slice(0, 1_000), rows.slice(1_000)])
    cells = full_load.cells_before_cut(
        online.VIEW, lake, snapshot, cut, str(tmp_path), TaskRunner("load")
    )
    assert list(cells) == reference_cells(online.VIEW, valid_events(rows, source), cut)
    assert list(tmp_path.glob("cells-*")), "tasks computed the cells"


@pytest.mark.thorough
def test_tasks_survive_a_lost_worker_and_raise_plain_errors(tmp_path: Path) -> None:
    def square(number: int) -> int:
        if number == 3 and not (tmp_path / "died").exists():
            (tmp_path / "died").touch()
            os._exit(1)
        if number < 0:
            raise BadInput("negative", "Use a positive number.")
        return number**2

    run = TaskRunner("squares")
    assert run("stage", square, range(40)) == [number**2 for number in range(40)]
    assert run("stage", square, []) == []
    with pytest.raises(BadInput) as error:
        run("stage", square, [1, -1, 2])
    assert type(error.value) is BadInput


@pytest.mark.thorough
def test_labels_on_ray_equal_those_in_one_process(lake: IcebergLake) -> None:
    view, spine = calls_plan().views[0], calls_spine(500)
    keys = dict(zip(view.key_columns, view.view.event_key_columns, strict=True))
    label = Label(view.view.source, count(), within=hours(3), on=keys, wait=0, closed="right")

    def join(plan: Any, rows: Any, out: Any, **options: Any) -> Any:
        return join_on_ray(plan, lake.root, rows, out=out, **options)

    local = label_rows(label, spine, lake, time_column="asked_at")
    on_ray = label_rows(label, spine, lake, time_column="asked_at", join=join)
    assert len(local.values.unique()) > 2
    assert (on_ray.values, on_ray.report) == (local.values, local.report)
