"""Derived tables on a cluster: Ray Data functions, and queries as tasks."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import duckdb
import pytest

import tondo.features as f
from tests.support.features.derived_lake import LINES, DerivedLake, derived
from tondo.features.durations import DAY
from tondo.features.on_ray.derived import RayCluster

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("ray_session")]
PROJECT = """
from pathlib import Path
import numpy as np
import ray.data

class Embed:
    def __init__(self):
        self.weight = float(Path("weight.txt").read_text())

    def __call__(self, batch):
        vectors = np.stack([batch["x"], batch["x"] * self.weight], axis=1).astype("float32")
        return {**batch, "vector": vectors, "gpus": np.full(len(vectors), len(ray.get_gpu_ids()))}

def embed(lines):
    pool = ray.data.ActorPoolStrategy(size=1)
    return lines.map_batches(Embed, compute=pool, num_gpus=1, batch_size=2)

def total(group):
    return group.tail(1).assign(t=group["t"].max(), x=group["x"].sum())

def totals(lines):
    return lines.groupby("k").map_groups(total, batch_format="pandas")

def divide(row):
    return {**row, "x": 1 / (int(row["x"]) - 2)}

def failing(lines):
    return lines.map(divide)

def halves(lines):
    return lines.map(lambda row: {**row, "x": row["x"] / 2})

def two_gpus(lines):
    return lines.map_batches(Embed, num_gpus=2, batch_size=2)

def all_cpus(lines):
    return lines.map_batches(Embed, num_cpus=8)

def rare_node(lines):
    return lines.map(divide, resources={"TPU": 1})
"""


@pytest.fixture
def shop(tmp_path: Path) -> DerivedLake:
    shop = DerivedLake(tmp_path / "lake")
    shop.add([(1, DAY, 1), (1, DAY + 1, 2), (2, 9 * DAY, 3)])
    return shop


@pytest.fixture
def project(tmp_path: Path) -> Iterator[Any]:
    (tmp_path / "weight.txt").write_text("0.5")
    (tmp_path / "derived_steps.py").write_text(PROJECT)
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(tmp_path)
        yield vars(importlib.import_module("derived_steps"))
    del sys.modules["derived_steps"]


def test_actors_get_gpus_and_files_and_return_vectors(shop: DerivedLake, project: Any) -> None:
    code = f.RayData(project["embed"], inputs=[LINES], lookback=0, files=["weight.txt"])
    source = replace(derived("FROM lines"), derived=code)
    shop.derive(source, cluster=RayCluster())
    shop.add([(3, 9 * DAY + 1, 4)])
    report = shop.derive(source, cluster=RayCluster())
    assert (report.days, report.added_rows, report.removed_rows) == (1, 1, 0)
    assert shop.rows("vector gpus") == [([x, x / 2], 1) for x in (1, 2, 3, 4)]


def test_groups_are_computed_with_pandas_and_checked(shop: DerivedLake, project: Any) -> None:
    shop.add([(k, k * DAY, k) for k in range(10, 30)])
    report = shop.derive(derived(project["totals"]), cluster=RayCluster(), check=True)
    assert report.check is not None
    assert shop.rows()[:2] == [(1, DAY + 1, 3), (2, 9 * DAY, 3)]


@pytest.mark.parametrize(
    ("name", "message"),
    [("failing", r"(?s)in divide\n.*\nZeroDivisionError"), ("halves", r"\.5 is not int\nHint")],
)
def test_errors_in_tasks_are_shown(
    shop: DerivedLake, project: Any, name: str, message: str
) -> None:
    with pytest.raises(f.BadInput, match=message) as error:
        shop.derive(derived(project[name], schema=LINES.schema), cluster=RayCluster())
    assert "site-packages" not in str(error.value)
    assert not shop.files_on_disk()


@pytest.mark.parametrize(
    ("name", "message"),
    [("two_gpus", "2 GPU, which no node has"), ("all_cpus", "1 CPU, which the actors of later")],
)
def test_steps_that_can_never_start_are_refused(
    shop: DerivedLake, project: Any, name: str, message: str
) -> None:
    code = f.RayData(project[name], inputs=[LINES], files=["weight.txt"])
    with pytest.raises(f.DefinitionError, match=message):
        shop.derive(replace(derived("FROM lines"), derived=code), cluster=RayCluster())


def test_a_wait_for_the_autoscaler_is_shown(shop: DerivedLake, project: Any) -> None:
    def interrupt(step: str, completed_count: int, total: int) -> None:
        if step.startswith("waiting"):
            raise KeyboardInterrupt(step)

    cluster = RayCluster(may_scale_up=True)
    with pytest.raises(KeyboardInterrupt, match="1 TPU, which no node has"):
        shop.derive(derived(project["rare_node"]), cluster=cluster, progress=interrupt)


def test_queries_read_no_rows_in_the_caller(
    shop: DerivedLake, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr(duckdb, "connect")
    lines, rules = replace(LINES, event_id="k"), {"small": f.col("x") < 3}
    source = derived("FROM lines", lines, lookback=0, event_id="k", expect=rules)
    shop.derive(source, cluster=RayCluster())
    shop.add([(1, 0, 0)])
    shop.derive(source, cluster=RayCluster())
    assert shop.rows() == [(1, 0, 0)]
