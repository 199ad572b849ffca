"""Labels in joins and training sets, from Python and the command line."""

import runpy
import subprocess
import sys
from dataclasses import replace
from functools import partial
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import tondo
import tondo.features as f
from tests.support.app.local_callers import store_of
from tests.support.features.label_data import TIME, day, micros
from tests.support.findings.texts import finding_texts
from tests.support.loopback import on_port
from tondo.app.access.roles import Identity, Role
from tondo.app.api.application import build_app
from tondo.app.installation.compose import open_platform
from tondo.features.definitions.schedule import Schedule
from tondo.features.labels.engine import label_rows
from tondo.features.labels.regular_rows import regular_rows
from tondo.serving.errors import Forbidden

pytestmark = pytest.mark.thorough
DEFINITIONS = """
from datetime import datetime
import tondo.features as f

schema = {"k": str, "at": datetime, "x": float}
customer = f.Entity("customer", key="k")
sales = f.Source("sales", table="lake.sales", event_time="at", schema=schema, bucket_by="k")
seen = f.FeatureView("seen", entity=customer, source=sales, features={"n": f.count()})
calls = f.Source("calls", table="lake.calls", event_time="at", schema=schema, joins=[seen])
taps = f.Source("taps", table="lake.taps", event_time="at", schema=schema, stream="taps")
doubled = f.Source("doubled", table="lake.doubled", event_time="at",
                   derived=f.Select('select k, "at", 2 * x as x from sales', inputs=[sales]))
spend = f.Label(sales, f.sum(f.col("x")), within=f.days(7), on=customer)
"""
EVENTS = [{"k": "007", "at": day(n + 0.5), "x": 1.0} for n in range(40)]
ROWS = [{"k": k, "event_time": day(n)} for k, n in [("007", 38), ("007", 3), ("b", 3), (None, 3)]]


@pytest.fixture
def project(tmp_path, monkeypatch):
    (folder := tmp_path / "shop").mkdir()
    (folder / "definitions.py").write_text(DEFINITIONS)
    monkeypatch.setenv("TONDO_HOME", str(tmp_path / "home"))
    monkeypatch.chdir(folder)
    tondo.open().apply(folder)
    tondo.open().ingest("sales", EVENTS)
    return runpy.run_path("definitions.py")


def labels(label, features="seen:n", **options):
    return tondo.open().join(ROWS, features, label=label, **options)["label"].to_pylist()


def test_join_keeps_every_row_unless_told_otherwise(project):
    spend = project["spend"]
    assert labels(spend) == labels("spend") == labels(spend, project["seen"]) == [None, 7, 0, None]
    assert labels(spend, unlabelled="drop") == [7, 0]
    assert labels(spend, as_of=day(99)) == [None] * 4
    assert tondo.open().join(pa.Table.from_pylist(ROWS)[:0], "seen:n", label=spend).num_rows == 0
    for label, options, message in [
        ("spent", {}, "spend"),
        (f.count(), {}, "Pass Label"),
        (spend, {"within": "3d"}, "own window"),
        (replace(spend, closed="left"), {"inclusive": True}, "both its features"),
    ]:
        with pytest.raises(f.TondoError, match=message):
            labels(label, **options)


def test_all_kinds_of_sources_supply_labels_and_rows(project, tmp_path):
    store, spend = tondo.open(), partial(replace, project["spend"])
    store.ingest("calls", EVENTS)
    store.ingest("taps", EVENTS)
    store.derive("doubled")
    pq.write_table(pa.Table.from_pylist(EVENTS), path := tmp_path / "export.parquet")
    export = f.Source("export", at=f.Parquet(str(path)), event_time="at")
    for label, value in [
        (spend(source=export), 7),
        (spend(source=project["doubled"]), 14),
        (spend(source=project["taps"], wait=f.hours(1)), 7),
        (spend(source=project["calls"], outcome=f.sum(f.col("seen__n"))), sum(range(3, 10))),
    ]:
        assert labels(label) == [None, value, 0, None]
        lake, weekly = open_platform().lake(), Schedule(f.days(7))
        assert len(regular_rows(label.source, ["k"], weekly, lake, time_column="t")) == 5


def test_training_set_omits_immature_rows_and_leaves_a_gap(project):
    store, splits = tondo.open(), {"train": (None, day(20)), "test": (day(20), None)}
    create = partial(store.create_training_set, None, "seen:n", until=day(40), every="1d")
    result = create(since=day(1), label=project["spend"], splits=splits)
    times = pq.read_table(result["data"])["event_time"].to_pylist()
    assert times == [day(n) for n in (*range(1, 14), *range(20, 33))]
    assert "omits 6 rows whose label" in str(finding_texts(result))
    assert store.rebuild_set(result["id"])["answer"] == "bit-equal"
    with pytest.raises(f.BadInput, match="no row has a complete label"):
        create(since=day(35), label="spend")
    result = create(since=day(1), label="sales:x", splits=splits)
    assert pq.read_table(result["data"])["event_time"].to_pylist() == times
    with pytest.raises(f.BadInput, match="no row has a complete label"):
        create(since=day(35), label="sales:x")


def test_command_reads_the_labels_keys_with_their_types(project, tmp_path):
    with open("definitions.py", "a") as file:
        file.write("payee = f.Label(sales, f.count(), within=f.days(2), on={'to': 'k'})")
    (tmp_path / "rows.csv").write_text("k,to,event_time\nb,007,2024-01-05T00:00Z\n")
    arguments = "features join --spine ../rows.csv --features seen:n --label payee --out a.parquet"
    subprocess.run([Path(sys.executable).with_name("tondo"), *arguments.split()], check=True)
    assert pq.read_table("a.parquet")["label"].to_pylist() == [2]


def test_remote_viewer_joins_a_label(project):
    platform = open_platform()
    key = platform.keys().create("ann", role="viewer", projects=["shop"])
    with on_port(build_app(platform)) as port:
        rows = tondo.connect(f"http://127.0.0.1:{port}", key).join(ROWS, "seen:n", label="spend")
    assert rows["label"].to_pylist() == [None, 7, 0, None]


def test_label_cannot_read_the_table_of_another_project(project):
    view, store = (
        f.RequestView("r", {"k": str}, {"n": f.col("k").length()}),
        store_of(Identity("ann", {"other": Role.VIEWER})),
    )
    assert store.join(ROWS, view).num_rows == 4
    with pytest.raises((Forbidden, f.NotFound)):
        store.join(ROWS, view, label=project["spend"])


def test_staged_join_of_many_batches_agrees_with_a_binary_search(project):
    random, week, count = np.random.default_rng(0), int(f.days(7)), 600_000
    keys, offsets = random.integers(0, 5_000, count), random.integers(0, 9 * week, count)
    times = pa.array(micros(day(0)) + offsets, TIME)
    events = pa.table({"k": pa.array(keys).cast("string"), "at": times, "x": np.ones(count)})
    tondo.open().ingest("sales", events)
    label, lake = replace(project["spend"], closed="right"), open_platform().lake()
    result = label_rows(label, events, lake, time_column="at")
    positions = keys * 20 * week + offsets
    rank = partial(np.searchsorted, np.sort(positions), side="right")
    expected = rank(positions + week) - rank(positions)
    assert result.values == pa.array(expected * 1.0, mask=offsets + week > offsets.max())
