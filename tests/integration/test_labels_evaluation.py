"""Refits, segments and rankings, from a project's files to the registry."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
from sklearn.metrics import roc_auc_score

import tondo
from tests.support.findings.texts import finding_texts
from tests.support.training.trained import tried_here
from tondo.app.models.runs.commands.training import format_training_result
from tondo.features.errors import TondoError

pytestmark = pytest.mark.thorough
START = datetime(2024, 1, 1, tzinfo=UTC)
DEFINITIONS = """
import tondo.features as f

visits = f.Source("visits", table="lake.visits", event_time="at", schema={
    "user": int, "product": int, "query": int, "x": float, "y": int, "at": "time"})
user, product = f.Entity("user", key="user", type=int), f.Entity("product", key="product", type=int)
habits = f.FeatureView("habits", entity=user, source=visits,
    features={"n": f.count().over(f.days(28)), "x": f.mean(f.col("x")).over(f.days(28))})
history = f.FeatureView("history", entity=user, source=visits, features={"n": f.count()})
sales = f.FeatureView("sales", entity=product, source=visits, features={"rate": f.mean(f.col("y"))})
page = f.RequestView("page", request={"x": float}, features={"x": f.col("x")})
users = f.FeatureService("users", [habits])
offers = f.FeatureService("offers", [habits, sales, page])
"""
MODEL = """
from datetime import UTC, datetime, timedelta
import tondo.features as f
from definitions import visits
from tondo.training import *

def period(*days):
    return tuple(datetime(2024, 1, 1, tzinfo=UTC) + timedelta(day) for day in days)

def forest(context, dataset):
    from sklearn.ensemble import RandomForestClassifier
    return fit_sklearn(RandomForestClassifier(5, random_state=0), dataset)

churned = f.Label(visits, f.count() == 0, within=f.days(14), on="user")
defaults = dict(family="shop.m", service="offers", spine=Spine("lake.visits", time="at", label="y"),
    split=RollingSplit(train=f.days(70), validate=f.days(21), test=f.days(28)), rounds=8,
    gates=Gates(significance=0.01))
MODEL = CanvasModel(**defaults | dict({}))
"""
CHURN = 'service="users", spine=Spine(visits, every=f.days(7), label=churned)'


@pytest.fixture(scope="module")
def visits():
    """Queries of four products each, over 200 days."""
    rng, count = np.random.default_rng(0), 1_500
    rows = pd.DataFrame(
        {
            "query": np.repeat(np.arange(count), 4),
            "user": np.repeat((rng.random(count) ** 3 * 120).astype(int), 4),
            "product": np.concatenate([rng.permutation(20)[:4] for _ in range(count)]),
            "x": rng.normal(size=4 * count),
            "at": START + pd.to_timedelta(np.repeat(np.arange(count) * 192, 4), "min"),
        }
    )
    return rows.assign(y=(rows.x + rng.normal(size=len(rows)) > rows["product"] / 8).astype(int))


@pytest.fixture
def open_shop(tmp_path, monkeypatch, visits):
    """Returns a function that applies the project with some changes to its model."""
    monkeypatch.setenv("TONDO_HOME", str(tmp_path / "home"))

    def apply(changes):
        folder = tmp_path / "shop"
        (folder / "models/m").mkdir(parents=True)
        (folder / "definitions.py").write_text(DEFINITIONS)
        (folder / "models/m/model.py").write_text(MODEL.format(changes))
        (folder / "project.yaml").write_text(
            "apiVersion: tondo/v1\nkind: Project\nmetadata: {name: shop}\nspec: {owner: me}\n"
        )
        client = tondo.open()
        client.apply(folder)
        client.ingest("visits", visits)
        return client

    with tried_here():
        yield apply


def _day(number):
    return (START + timedelta(number)).isoformat()


def test_weekly_refits_get_the_same_decisions_as_plain_versions(open_shop, tmp_path):
    """The refitted champion has learned every test row of the next week's candidate."""
    client = open_shop(f'{CHURN}, refit="all", segments=["history:n"]')
    first, second = (
        client.train("shop.m", test_until=_day(day), promote=day == 170) for day in (170, 177)
    )
    assert second["promotable"], second["why"]
    assert "its held-out model was compared" in format_training_result(second)
    assert "the rows of one user" in Path(second["page"]).read_text()
    learned_until = client.model("shop.m:1")["inputs"]["learned_until"] / 1e6
    assert 177 <= (learned_until - START.timestamp()) / 86_400 < 184
    difference = client.measure_difference("shop.m:1", "shop.m:2")
    assert (difference["first"], difference["second"]) == (
        second["champion"]["auc"],
        second["value"],
    )

    client.train("shop.m", test_until=_day(170), refit=False)
    client.promote("shop.m:3", force=True, reason="to compare")
    plain = client.train("shop.m", test_until=_day(177), refit=False)
    assert all(plain[key] == second[key] for key in ("metrics", "champion", "why"))
    assert client.rebuild("shop.m:1")["digest"] == first["digest"]
    assert client.rebuild("shop.m:4")["digest"] == plain["digest"]
    client.export_model("shop.m:1", tmp_path / "m.tondo")
    assert client.import_model("shop.m", tmp_path / "m.tondo")["digest"] == first["digest"]


def test_rows_whose_labels_overlap_the_next_period_are_only_for_the_refit(open_shop, visits):
    """The periods have no gaps, and end long before the data does."""
    client = open_shop(
        f"{CHURN}, split=TimeSplit(period(0, 70), period(70, 105), period(105, 140))"
    )
    plain, refit, again = (client.train("shop.m", refit=each) for each in (False, "all", "all"))
    assert plain["metrics"] == refit["metrics"]
    assert "refit train" in again["cached"]
    assert again["digest"] == refit["digest"] != plain["digest"]
    inputs = client.model("shop.m:2")["inputs"]
    assert 0 <= visits["at"].max().timestamp() - inputs["learned_until"] / 1e6 < 7 * 86_400


@pytest.mark.parametrize(
    "changes",
    [
        'framework="lightgbm", half_life=f.days(30)',
        'framework="torch"',
        "train=forest",
        'split=RandomSplit("user", test=0.3), step_resources={"prepare": Resources()}',
    ],
)
def test_a_refit_is_compressed_and_rebuilt(open_shop, changes):
    """Variants are measured without the test rows, and then refitted too."""
    client = open_shop(changes)
    run = client.train("shop.m", refit="all", local=True, promote=True)
    assert run["promoted"], run["why"]
    assert client.rebuild("shop.m:1")["digest"] == run["digest"]
    result = client.compress("shop.m:1", max_loss=0.5, register=True)
    values = {variant["variant"]: variant["value"] for variant in result["variants"]}
    assert values["original"] == run["value"]
    if variant := result["registered"]:  # the choice depends on timing
        assert variant["value"] == values[result["picked"]]
        assert variant["notes"][0] == run["notes"][0]
        assert client.rebuild("shop.m:2")["digest"] == variant["digest"]


def test_segments_match_an_independent_computation(open_shop, visits):
    """The service lacks one of the features, and the model excludes another."""
    client = open_shop(
        'without=["habits:x"], segments=["habits:x", "query",'
        '{"keen": (f.ref("history:n") > 40) & (f.ref("page:x") > 0) & (f.col("product") < 15)}]'
    )
    run = client.train("shop.m", test_until=_day(200))
    metrics = client.model("shop.m:1")["metrics"]
    aucs = {each["segment"]: each["value"] for each in metrics if each["name"] == "auc"}
    rows = visits.assign(n=visits.groupby("user")["at"].rank(method="min") - 1)
    rows = rows[(rows["at"] >= _day(172)) & (rows.n > 40) & (rows.x > 0) & (rows["product"] < 15)]
    scores = client.predict_rows("shop.m:1", rows.rename(columns={"at": "event_time"}))
    assert aucs["keen=True"] == pytest.approx(roc_auc_score(rows.y, scores["prediction"]))
    assert "habits:x=null" in aucs
    assert "keen=True" in Path(run["page"]).read_text()
    assert any("no results by query" in remark for remark in finding_texts(run))


@pytest.mark.parametrize("segments", ['["habits:nn"]', '{"odd": f.ref("habits:n") + "a"}'])
def test_a_mistake_in_a_segment_is_refused(open_shop, segments):
    """The error says that it is in a segment."""
    with pytest.raises(TondoError, match="segment"):
        open_shop(f"segments={segments}").train("shop.m")


RANKING = 'answer="ranking", spine=Spine("lake.visits", time="at", label="y", group="query")'


@pytest.mark.parametrize(
    "changes",
    [
        RANKING,
        f'{RANKING}, framework="lightgbm", item="product"',
        'answer="retrieval", framework="torch", parameters={"items": ["sales"]}, '
        'spine=Spine("lake.visits", time="at", label="product", where=f.col("y") > 0)',
    ],
)
def test_the_top_k_is_tuned_gated_and_shown_next_to_popularity(open_shop, changes):
    """Products with low numbers are more popular."""
    client = open_shop(f'{changes}, metric="precision_2"')
    first = client.train("shop.m", top_k=[1, 3], refit="all")
    assert first["metrics"]["recall_1"] < first["metrics"]["recall_3"]
    assert f"(by popularity: {first['popularity']['recall_3']:.2}"[:-1] in format_training_result(
        first
    )
    assert "<th>by popularity</th>" in Path(first["page"]).read_text()
    client.promote("shop.m:1", force=True, reason="to compare")
    second = client.tune("shop.m", trials=2, method="random", rounds="2..6", refit="all")
    assert second["champion"]["precision_2"] == first["value"]
    assert "refitted on all" in second["notes"][0]
    assert client.measure_difference("shop.m:1", "shop.m:2")["first"] == first["value"]
