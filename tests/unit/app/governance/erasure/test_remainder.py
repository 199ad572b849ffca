"""An erasure removes the entity's data, and nothing else that users can see."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow.parquet as pq
import pytest

import tondo
from tests.support.app.direct_erasure import erase, parse_subject
from tests.support.app.erasure_world import held
from tests.support.app.labeled_shop import day
from tondo.app.data.features.service.statistics import load_statistics
from tondo.app.monitoring.quality.service.history import load_monitor_history
from tondo.app.monitoring.quality.service.monitor_checks import check_monitor

pytestmark = pytest.mark.thorough

KEY = "buyer-7"
KEYS = [KEY, "buyer-70", "buyer-7-b", "buyer-8"]
DEFINITIONS = """
import tondo.features as f

buyer, till = f.Entity("NAME_buyer", key="buyer"), f.Entity("NAME_till", key="till")
schema = {"buyer": str, "till": str, "amount": float, "back": bool, "at": "time"}
sales = f.Source("NAME_sales", table="lake.NAME_sales", event_time="at", schema=schema)
buying = f.FeatureView(
    "NAME_buying", entity=buyer, source=sales, features={"last": f.last(f.col("amount"))}
)
selling = f.FeatureView(
    "NAME_selling",
    entity=till,
    source=sales,
    features={"last": f.last(f.col("amount")), "n": f.count().where(f.col("buyer") == "nobody")},
)
serving = f.FeatureView(
    "NAME_serving", entity=till, source=sales, features={"last": f.last(f.col("buyer"))}
)
by_buyer, by_till = f.FeatureService("NAME_b", [buying]), f.FeatureService("NAME_t", [selling])
"""
MODEL = """
from definitions import sales
from tondo.features import days
from tondo.training import CanvasModel, RollingSplit, Spine

MODEL = CanvasModel(
    "NAME.{name}", "NAME_{service}", Spine(sales, "at", "{label}"),
    RollingSplit(days(15), days(5), days(12)), rounds=2, segments=["buyer"] * ("{name}" == "back"),
    answer="{answer}",
)
"""
MODELS = {
    "back": {"service": "b", "label": "back", "answer": "probability"},
    "keyless": {"service": "t", "label": "back", "answer": "probability"},
    "who": {"service": "t", "label": "buyer", "answer": "classes"},
}
RESOURCES = """
{apiVersion: tondo/v1, kind: Project, metadata: {name: NAME}}
---
{apiVersion: tondo/v1, kind: Monitor, metadata: {name: NAME-all}, spec: {family: NAME.back}}
---
apiVersion: tondo/v1
kind: Monitor
metadata: {name: NAME-each}
spec: {family: NAME.back, segment: buyer, min_rows: 20}
"""
CACHES = ("steps", "run")
REWRITTEN = ("lake", "online")
"""Their files get new names, so they are compared by their rows."""


def sales() -> list[dict[str, Any]]:
    """The erased buyer spends the most, and everybody spends more in the last week."""
    rng = np.random.default_rng(0)
    return [
        {
            "buyer": KEYS[number % 4],
            "till": f"t{number % 3}",
            "amount": rng.uniform(0, 50) + 1_000 * (number % 4 == 0) + 200 * (number >= 720),
            "back": bool(rng.integers(2)),
            "at": day(number / 20),
        }
        for number in range(880)
    ]


def fill(store: Any, folder: Path, models: list[str], **changes: str) -> None:
    name = folder.name
    files = {"definitions.py": DEFINITIONS, "project.yaml": RESOURCES}
    files |= {f"models/{n}/model.py": MODEL.format(name=n, **MODELS[n] | changes) for n in models}
    for path, text in files.items():
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / path).write_text(text.replace("NAME", name))
    store.apply(folder)
    store.ingest(f"{name}_sales", sales())
    for view in ("buying", "serving"):
        store.materialize(f"{name}_{view}")
        store.stats(f"{name}_{view}")
    store.promote(store.train(f"{name}.back", local=True), force=True, reason="first")
    for model in models:
        options = {"every": "7d", "start": day(37), "predictions": folder / f"{model}.parquet"}
        store.backtest(f"{name}.{model}", local=True, label_delay="0s", **options)
    for monitor in ("all", "each"):
        end = int(day(44).timestamp()) * 10**6
        check_monitor(
            store._transport.platform, f"{name}-{monitor}", end, lambda *_: None, acts=True
        )


def snapshot(store: Any) -> dict[str, Any]:
    """What an installation shows and stores, by names that include the project's."""
    platform, state = store._transport.platform, dict[str, Any]()
    home, lake = platform.home, platform.lake()
    projects = {each["id"]: each["service"] for each in store.sets()}
    for path in filter(Path.is_file, home.root.rglob("*")):
        parts = path.relative_to(home.root).parts
        name = "/".join(projects.get(part, "") + part for part in parts)
        if path.suffix == ".parquet" and parts[0] not in (*CACHES, *REWRITTEN):
            state[name] = pq.read_table(path).to_pylist()
        elif parts[0] in ("runs", "artifacts", "keys"):
            state[name] = path.read_bytes()
        elif parts[0] not in (*CACHES, *REWRITTEN) and not name.endswith(("-shm", "-wal")):
            state[name] = "exists"
    state |= {table: lake.scan(table).sort_by("at").to_pylist() for table in lake.tables()}
    for name in ("ann", "bob"):
        state[f"{name} online"] = [
            {"buyer": key, **store.get(f"{name}_b", {"buyer": key})} for key in KEYS[1:]
        ]
        for view in ("buying", "serving"):
            stats = load_statistics(home, f"{name}_{view}")
            state[f"{name} statistics {view}"] = stats and stats["features"]
        for monitor in ("all", "each"):
            state[f"{name} checks {monitor}"] = load_monitor_history(home, f"{name}-{monitor}")
    state["models"], state["runs"] = list(store.models()), list(store.runs())
    state["monitors"] = list(store.resources("Monitor"))
    return state


def without_key(name: str, value: Any) -> Any:
    """What must remain of a part of the snapshot of the buyer's project."""
    if name == "ann checks each":
        (check,) = value
        columns = [each for each in check["columns"] if each["segment"] != f"buyer={KEY}"]
        drifted = [each for each in check["drifted"] if not each.endswith(f"={KEY}")]
        assert 0 < len(drifted) < len(check["drifted"])
        return [check | {"columns": columns, "drifted": drifted, "compared": len(columns)}]
    if name.endswith("result.json"):  # a warning lists some buyers
        return value.replace(f"'{KEY}'".encode(), "'…'".encode())
    if not (isinstance(value, list) and value and "at" in value[0]):
        return value
    times = {row["at"] for row in sales() if row["buyer"] == KEY}  # also where no key was copied
    return [
        {
            column: [pair for pair in cell if pair[0] != KEY] if isinstance(cell, list) else cell
            for column, cell in row.items()
        }
        for row in value
        if row["at"] not in times
    ]


def test_everything_but_the_entitys_data_remains(tmp_path: Path, tondo_home: Path) -> None:
    """Both projects have the same keys, some of which contain the erased one."""
    store = tondo.open()
    fill(store, tmp_path / "ann", [*MODELS])
    fill(store, tmp_path / "bob", ["back"])
    before, platform = snapshot(store), store._transport.platform
    assert sum(name.endswith("backtest-predictions.parquet") for name in before) == 4
    assert held(tondo_home / "runs", f"'{KEY}'")
    assert before["ann statistics buying"][0]["maximum"] > 1_000
    assert [KEY, 220] in before["ann statistics serving"][0]["frequent"]

    subject = parse_subject(platform.library(), "ann_buyer", {"buyer": KEY})
    proof = erase(platform, platform.library(), subject, lambda *_: None)
    assert proof["left"] == []
    assert [text.split()[2] for text in proof["remains"] if "segment" in text] == ["ann.back:1"]

    after = snapshot(store)
    expected = {n: without_key(n, v) if "ann" in n else v for n, v in before.items()}
    for view in ("buying", "serving"):
        features = store.stats(f"ann_{view}")["features"]
        expected[f"ann statistics {view}"] = json.loads(json.dumps(features))
    assert [name for name in expected if after.get(name) != expected[name]] == []
    assert after["ann statistics buying"][0]["maximum"] < 1_000
    assert [name for name in held(tondo_home / "statistics", f'{KEY}"') if "ann" in name] == []


def test_a_monitors_status_does_not_name_keys_that_its_model_does_not_read(tmp_path: Path) -> None:
    """Statuses and alerts are never rewritten."""
    store = tondo.open()
    fill(store, tmp_path / "ann", ["back"], service="t")
    status = str(store.resource("Monitor", "ann-each")["status"])
    assert "distinct values of buyer" in status
    assert KEY not in status


def test_statistics_of_a_deleted_view_keep_only_their_counts(tmp_path: Path) -> None:
    store, project = tondo.open(), tmp_path / "ann"
    project.mkdir()
    (project / "project.yaml").write_text(RESOURCES.partition("---")[0].replace("NAME", "ann"))
    text = DEFINITIONS.replace("NAME", "ann")
    (project / "definitions.py").write_text(text)
    store.apply(project)
    store.ingest("ann_sales", sales())
    store.stats("ann_serving")
    (project / "definitions.py").write_text(text[: text.index("serving =")])
    store.apply(project)
    platform = store._transport.platform
    subject = parse_subject(platform.library(), "ann_buyer", {"buyer": KEY})
    erase(platform, platform.library(), subject, lambda *_: None)
    (feature,) = load_statistics(platform.home, "ann_serving")["features"]
    assert (feature["rows"], feature["distinct"], feature["frequent"]) == (880, 4, None)
