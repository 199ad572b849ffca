"""Models are compared with naive rules in training runs and backtests."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest

from tests.support.findings.texts import finding_texts
from tondo.app.client.local import local_store
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.app.models.runs.commands.training import format_training_result

pytestmark = pytest.mark.thorough
_DAYS, _SITES = 200, 12
_DEFINITIONS = """
from datetime import datetime
from tondo import features as f

site = f.Entity("site", key="site")
columns = {"id": int, "site": int, "twin": int, "level": float, "hint": float, "is_high": bool}
levels = f.Source(
    "levels", table="lake.levels", event_time="at", available_at="arrived",
    schema={**columns, "site": str, "at": datetime, "arrived": datetime},
)
prompt = f.Source("prompt", table="lake.prompt", event_time="at", schema=levels.schema)
total = f.Label(prompt, f.sum(f.col("level")), within=f.days(1), on=site)
facts = f.Source("facts", table="lake.facts", schema={**columns, "site": str})
past = f.FeatureView("past", entity=site, source=levels, features={"n": f.count().over(f.days(2))})
form = f.RequestView("form", request={"hint": float}, features={"hint": f.col("hint")})
inputs = f.FeatureService("inputs", [past, form])
ahead = f.FeatureService("ahead", [past, form], lag=f.days(3))
seen = f.FeatureView("seen", entity=site, source=prompt, features={"n": f.count()})
recent = f.FeatureService("recent", [seen])
plain = f.FeatureService("plain", [form])
"""
_MODEL = """
from dataclasses import replace
from sklearn.linear_model import LinearRegression
from definitions import facts, levels, prompt, total
from tondo import features as f
from tondo.training import *
from tondo.training import steps

def linear(context, dataset):
    return fit_sklearn(LinearRegression(), dataset)

def doubled(context):
    dataset = steps.prepare(context)
    splits = {{name: replace(s, label=2 * s.label) for name, s in dataset.splits().items()}}
    return replace(dataset, **splits)

MODEL = CanvasModel("river.level", "{service}", Spine({spine}), {split}, rounds=30, {options})
"""
_GATE = 'answer="value", gates=Gates(naive=NaiveRules({}))'


def _walks(noise: float = 4.0) -> pd.DataFrame:
    """Returns a daily random walk for each site. ``hint`` is the level, with this much noise."""
    rng = np.random.default_rng(0)
    levels = rng.normal(size=(_DAYS, _SITES)).cumsum(0).ravel()
    times = pd.date_range("2024-01-01", periods=_DAYS, tz="UTC").repeat(_SITES)
    sites = np.tile(np.arange(_SITES), _DAYS)
    columns = {"id": np.arange(len(levels)), "site": sites.astype(str), "twin": sites, "at": times}
    hints = levels + noise * rng.normal(size=len(levels))
    return pd.DataFrame(
        {**columns, "arrived": times, "level": levels, "is_high": levels > 0, "hint": hints}
    )


def _rmse(rows: pd.DataFrame, days_back: int) -> Any:
    """Returns the test error of repeating the level from that many days earlier."""
    errors = rows.groupby("site")["level"].diff(days_back)[-30 * _SITES :]
    return pytest.approx(np.sqrt((errors**2).mean()))


@dataclass(frozen=True)
class River:
    folder: Path

    def open(
        self,
        rows: pd.DataFrame,
        options: str,
        spine: str = 'levels, label="level"',
        service: str = "inputs",
        split: str = "RollingSplit(f.days(120), f.days(30), f.days(30))",
    ) -> Any:
        project = self.folder / "river"
        (project / "models/level").mkdir(parents=True)
        (project / "project.yaml").write_text(
            "apiVersion: tondo/v1\nkind: Project\nmetadata: {name: river}\n"
        )
        (project / "definitions.py").write_text(_DEFINITIONS)
        text = _MODEL.format(options=options, spine=spine, service=service, split=split)
        (project / "models/level/model.py").write_text(text)
        store = local_store(
            Platform(load_settings(environ={"TONDO_HOME": str(self.folder / "home")}))
        )
        store.apply(project)
        source = spine.partition(",")[0]
        store.ingest(source, rows.drop(columns=["at", "arrived"] if source == "facts" else []))
        return store

    def train(self, *arguments: Any, **options: str) -> Any:
        return self.open(*arguments, **options).train("river.level", local=True)


@pytest.fixture
def river(tmp_path: Path) -> River:
    return River(tmp_path)


def test_a_model_that_loses_to_yesterday_is_held(river: River) -> None:
    run = river.train(rows := _walks(), _GATE.format("lag=0"))
    rule = "the last known label of the same site"
    assert run["naive"] == {"rule": rule, "value": _rmse(rows, 1)}
    assert not run["promotable"]
    assert f"is clearly worse than {rule}" in run["message"]
    assert f"({rule})" in format_training_result(run)
    assert f"The best naive rule, {rule}, scores" in Path(run["page"]).read_text()


@pytest.mark.parametrize("noise", [0.1, 1.05], ids=["better", "tie"])
def test_a_model_that_is_not_clearly_worse_passes(river: River, noise: float) -> None:
    options = _GATE.format("lag=0") + ', train=linear, columns={"x": f.ref("form:hint")}'
    run = river.train(_walks(noise), options)
    assert (run["value"] > run["naive"]["value"]) == (noise > 1)
    assert run["promotable"]
    assert "the last known label of the same site scores" in run["message"]


@pytest.mark.parametrize(
    ("rules", "spine", "service", "days_back"),
    [
        ('entities=["twin"], lag=f.days(1)', 'levels, label="level"', "ahead", 2),
        ("", 'levels, label="level", label_delay=0', "ahead", 4),
        ("lag=f.days(1)", 'levels, label="level", label_delay=f.days(2)', "inputs", 4),
        # A window that excludes its end is complete for the next row.
        ("", "prompt, every=f.days(1), label=total", "recent", 1),
    ],
    ids=["lag", "service", "delay", "window"],
)
def test_a_rule_knows_only_old_enough_labels(
    river: River, rules: str, spine: str, service: str, days_back: int
) -> None:
    store = river.open(rows := _walks(), _GATE.format(rules), spine, service)
    run = store.train("river.level", local=True)
    end = store.training_set(run["data"]["training_set"])["splits"]["test"]["until"]
    assert run["naive"]["value"] == _rmse(rows[rows["at"] < end], days_back)


def test_a_rule_waits_for_late_rows(river: River) -> None:
    rows = _walks()
    rows["arrived"] += pd.Timedelta(hours=30)
    assert river.train(rows, _GATE.format("lag=0"))["naive"]["value"] == _rmse(rows, 2)


def test_a_weekly_pattern_is_compared_with_last_week(river: River) -> None:
    rows = _walks()
    rows["level"] = rows["level"] / 9 + 5 * rows["at"].dt.day_of_week
    naive = river.train(rows, _GATE.format("lag=0"))["naive"]
    assert naive["rule"].endswith("of the same site at the same time of the week")
    assert naive["value"] == _rmse(rows, 7)


def test_without_the_gate_a_worse_probability_is_only_a_warning(river: River) -> None:
    spine = 'levels, label="is_high", label_delay=f.hours(1)'
    run = river.train(_walks(), 'metric="logloss"', spine)
    assert run["promotable"]
    assert run["naive"]["value"] < 0.25  # a bare 0 or 1 would be far worse
    assert "is clearly worse than the last known label" in " ".join(finding_texts(run))


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        (_GATE.format(""), "Set NaiveRules(lag="),
        (_GATE.format("lag=0") + ", prepare=doubled", "prepare"),
    ],
    ids=["timing", "prepare"],
)
def test_a_rule_that_may_be_unfair_is_skipped(river: River, options: str, reason: str) -> None:
    run = river.train(_walks(), options)
    assert (run["promotable"], run["naive"]["rule"]) == (True, "a constant prediction")
    assert reason in " ".join(finding_texts(run))


@pytest.mark.parametrize("label", ["level", "is_high"])
def test_rows_without_a_time_are_compared_with_the_mean(river: River, label: str) -> None:
    answer = "value" if label == "level" else "probability"
    options = f'answer="{answer}", gates=Gates(naive=NaiveRules(entities=["twin"]))'
    run = river.train(_walks(12), options, f'facts, label="{label}"', "plain", 'RandomSplit("id")')
    assert "is clearly worse than the mean of the known labels of the same twin" in run["held"]


def test_a_backtest_has_the_best_rule_as_its_baseline(river: River) -> None:
    store, path = river.open(rows := _walks(), 'answer="value"'), river.folder / "rows.parquet"
    result = store.backtest(
        "river.level", every="14d", start="2024-06-10", label_delay="1d", predictions=path
    )
    assert result["baseline"] == "the last known label of the same site"
    assert result["summary"]["baseline_gain"]["high"] < 0
    rows["expected"] = rows.groupby("site")["level"].shift(2)
    scored = pd.read_parquet(path).merge(rows, on=["site", "at"])
    assert len(scored) == result["summary"]["rows"]
    assert scored["baseline"].to_numpy() == pytest.approx(scored["expected"].to_numpy())


def test_a_large_loss_is_held_however_few_rows_show_it(river: River) -> None:
    """No difference in two days of rows is significant at this level."""
    gate = 'answer="value", gates=Gates(significance=1e-12, naive=NaiveRules(lag=0))'
    split = "RollingSplit(f.days(120), f.days(30), f.days(2))"
    run = river.train(_walks(noise=1.5), gate, split=split)
    assert run["metrics"]["rmse"] > 1.1 * run["naive"]["value"]
    assert "is clearly worse than" in run["message"]
