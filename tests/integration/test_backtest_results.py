"""Backtests through the Python API, checked against training runs and scikit-learn."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import numpy as np
import orjson
import pandas as pd
import pytest
from sklearn.metrics import roc_auc_score

from tests.support.app.backtest_shop import DELAYED, FAMILY, BacktestShop, digests, sale_rows
from tests.support.app.labeled_shop import day
from tests.support.findings.texts import finding_texts
from tondo.app.projects.starter.service.templates import create_project

pytestmark = pytest.mark.thorough
_SKLEARN = """
from sklearn.tree import DecisionTreeClassifier
from tondo.training.trainers.sklearn import fit_sklearn

def train(context, dataset):
    return fit_sklearn(DecisionTreeClassifier(max_depth=2, random_state=0), dataset)
"""
_KILL_IN_THIRD_FOLD = """
import os, sys
from tondo.app.cli import main

def kill(event, arguments):
    if event == "os.mkdir" and str(arguments[0]).endswith("fold-2"):
        os.kill(os.getpid(), 9)

sys.addaudithook(kill)
main()
"""


@pytest.fixture
def shop(tmp_path: Path) -> BacktestShop:
    return BacktestShop.create(tmp_path)


def test_metrics_match_the_scored_rows_and_show_drift(shop: BacktestShop, tmp_path: Path) -> None:
    path = tmp_path / "rows.parquet"
    result = shop.backtest(56, 105, predictions=path, refit="all")
    rows = pd.read_parquet(path)
    assert len(rows) == sum(day(56) <= row["at"] < day(105) for row in sale_rows())
    weights = rows.groupby("fold").size()
    for name in ("retrained", "never_retrained", "baseline"):
        expected = [roc_auc_score(part["label"], part[name]) for _, part in rows.groupby("fold")]
        assert [period[name]["value"] for period in result["periods"]] == pytest.approx(expected)
        mean = np.average(expected, weights=weights)
        assert result["summary"][name]["value"] == pytest.approx(mean)
    assert result["periods"][0]["retraining_gain"] == {"value": 0, "low": 0, "high": 0}
    assert result["periods"][-1]["retraining_gain"]["low"] > 0
    assert "improves auc" in result["conclusion"]


@pytest.mark.parametrize("refit", ["True", '"all"'])
def test_a_fold_predicts_like_a_version_trained_at_its_date(
    shop: BacktestShop, tmp_path: Path, refit: str
) -> None:
    options = f"refit={refit}, half_life=f.days(10)"
    shop.define(DELAYED, options)
    shop.backtest(56, 63, predictions=tmp_path / "fold.parquet")
    rows = pd.read_parquet(tmp_path / "fold.parquet")
    past = BacktestShop.create(tmp_path / "past", [r for r in sale_rows() if r["at"] < day(56)])
    past.define(f'{DELAYED}, complete_until="{day(56).isoformat()}"', options)
    past.client.train(FAMILY)
    past.load("sales", [row for row in sale_rows() if row["at"] >= day(56)])
    scored = past.client.predict_rows(f"{FAMILY}:1", rows[["buyer_id", "at", "amount"]], time="at")
    assert np.asarray(scored["prediction"]) == pytest.approx(rows["retrained"].to_numpy(), abs=1e-6)


@pytest.mark.parametrize(
    ("label", "options"),
    [
        ('"returned"', 'framework="lightgbm", metric="logloss"'),
        ('"returned"', 'train=train, columns={"amount": f.ref("cart:amount")}'),
        ('"amount"', 'answer="value", metric="mae"'),
        ('"amount"', 'answer="quantiles"'),
        ('{"a": "amount", "b": "returned"}', 'answer="values"'),
        ('f.when(f.col("amount") > 34, "large", "small")', 'answer="classes", metric="f1"'),
        ('"returned", group="visit"', 'answer="ranking", item="buyer_id"'),
    ],
)
def test_every_kind_of_model_beats_its_baseline(
    shop: BacktestShop, tmp_path: Path, label: str, options: str
) -> None:
    shop.define(f"label={label}, label_delay=0", options, code=_SKLEARN * ("train" in options))
    result = shop.backtest(45, 59, predictions=tmp_path / "p.parquet", out=tmp_path / "p.html")
    assert result["summary"]["periods"] == 2
    assert result["summary"]["baseline_gain"]["low"] > 0
    assert shop.backtest(45, 59)["periods"] == result["periods"]  # from the cache


def test_two_towers_are_compared_with_popularity(shop: BacktestShop, tmp_path: Path) -> None:
    options = 'framework="torch", answer="retrieval", parameters={"items": ["history"]}'
    shop.define('label="buyer_id", label_delay=0', options)
    result = shop.backtest(45, 59, predictions=tmp_path / "p.parquet")
    for name in ("retrained", "never_retrained", "baseline"):  # 10 of 100 random items
        assert result["summary"][name]["value"] == pytest.approx(0.1, abs=0.07)


def test_periods_without_a_metric_say_why(tmp_path: Path) -> None:
    rows = [r | {"kind": "food"} for r in sale_rows(0, 100) if not day(63) <= r["at"] < day(70)]
    rows = [r | {"returned": True} if day(70) <= r["at"] < day(77) else r for r in rows]
    rows += [r | {"buyer_id": "x", "kind": r["id"]} for r in sale_rows(57, 58, 6, seed=1)]
    shop = BacktestShop.create(tmp_path, rows)
    shop.define(split='RandomSplit("id")')
    result = shop.backtest(0, 112, out=tmp_path / "page.html")
    periods = {7 * index: period for index, period in enumerate(result["periods"])}
    assert {date: p["status"] for date, p in periods.items() if p["note"] and date != 7} == {
        0: "untrainable",
        56: "partial",
        63: "empty",
        70: "undefined",
        91: "partial",
        98: "immature",
        105: "empty",
    }
    assert "Omitted 4 row(s) with a list longer" in periods[56]["note"]
    assert "omit 5 of 16 periods" in finding_texts(result)[0]


def test_only_unchanged_folds_are_reused(shop: BacktestShop) -> None:
    first = shop.backtest()
    assert shop.backtest(end=84)["resumed_folds"] == 3
    assert shop.backtest(rounds=2)["resumed_folds"] == 0
    shop.load("sales", [row | {"arrived": day(65)} for row in sale_rows(30, 60, 50, seed=1)])
    late = shop.backtest()
    assert (late["resumed_folds"], digests(late)[:2]) == (2, digests(first)[:2])
    shop.define(DELAYED, "prepare=prepare", code="from helper import prepare")
    for value in (1, 22):
        code = f"def prepare(context):\n    assert {value}\n    return steps.prepare(context)\n"
        (shop.project / "helper.py").write_text(f"from tondo.training import steps\n{code}")
        assert shop.backtest()["resumed_folds"] == 0


def test_a_killed_backtest_resumes(shop: BacktestShop) -> None:
    expected = shop.backtest()
    shutil.rmtree(shop.home / "steps")  # so the first run joins, and the second finds that join
    arguments = ["backtest", FAMILY, "--every", "7d", "--json"]
    arguments += ["--from", f"{day(56):%F}", "--to", f"{day(77):%F}"]

    def run(*program: str) -> Any:
        command, env = [sys.executable, *program, *arguments], {"TONDO_HOME": str(shop.home)}
        return subprocess.run(command, env=os.environ | env, capture_output=True, check=False)

    assert run("-c", _KILL_IN_THIRD_FOLD).returncode == -signal.SIGKILL
    assert list(shop.home.rglob("backtest-work"))
    result = orjson.loads(run("-m", "tondo.app.cli").stdout)
    assert (result["resumed_folds"], result["periods"]) == (2, expected["periods"])
    assert not list(shop.home.rglob("backtest-work"))


@pytest.mark.parametrize("template", ["classification", "regression"])
def test_a_template_can_be_backtested_and_erased(
    tondo: Any, tmp_path: Path, tondo_home: Path, template: str
) -> None:
    project, path = tmp_path / "shop", tmp_path / "rows.parquet"
    create_project(project, template, day(100))
    tondo("apply", project, "--yes")
    for file in (project / "data").iterdir():
        tondo("features", "ingest", file.stem, file)
    family = f"shop.{next((project / 'models').iterdir()).name}"
    result = tondo("backtest", family, "--every", "7d", "--predictions", path)
    assert result.code == 0, result
    rows, entity = pd.read_parquet(path), "courier" if template == "regression" else "customer"
    assert rows["fold"].nunique() >= 4
    keys = rows[f"{entity}_id"]
    assert [*tondo_home.rglob("backtest-predictions.parquet")]
    assert [*tondo_home.glob("steps/*/*")]
    erasure = tondo("features", "erase", entity, "--key", f"{keys.name}={keys[0]}", "--yes")
    assert erasure.code == 0, erasure
    assert not [*tondo_home.glob("steps/*/*")]
    (kept,) = map(pd.read_parquet, tondo_home.rglob("backtest-predictions.parquet"))
    assert kept.equals(rows[keys != keys[0]].reset_index(drop=True))
