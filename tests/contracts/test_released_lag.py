"""Versions that release 1.0 trained with a ``lag`` keep their inputs, and say which are skewed."""

import json
from datetime import UTC, datetime, timedelta

import pytest

import tondo
from tests.released.write_lagged import END, REQUEST, SALES, export_models, write_project
from tests.support.paths import ROOT

pytestmark = [pytest.mark.thorough, pytest.mark.filterwarnings("ignore")]
FOLDER = ROOT / "tests/released/lagged-v5"
PREDICTIONS = json.loads((FOLDER / "predictions.json").read_text())
KEY = "ed25519:35bd36d01f10f8a6f80bc0518d91cc799a981f3b3c61b22da010b9c568d811d8"
SKEWED = {"rows": [], "times": ["past:mean_7d", "past:decayed", "past:idle", "past:change"]}


@pytest.mark.parametrize("name", SKEWED)
def test_only_features_that_depend_on_the_time_are_marked(name):
    with tondo.load(FOLDER / f"{name}.tondo", max_age=timedelta(days=99_999)) as model:
        for _ in range(2):  # the second time from the cache
            response = model.predict(REQUEST, at=END)
            assert response["predictions"] == PREDICTIONS[name]
            degradation = response["degradation"]
            assert degradation["level"] == bool(SKEWED[name])
            assert degradation["features"] == {n.replace(":", "__"): "skewed" for n in SKEWED[name]}
            assert ("tondo init --ahead" in degradation.get("reason", "")) == bool(SKEWED[name])


@pytest.mark.parametrize("name", SKEWED)
def test_a_stored_version_shows_its_skew_and_scores_batches_as_it_was_trained(tmp_path, name):
    write_project(tmp_path / "p")
    store = tondo.open(tmp_path / "home")
    store.apply(tmp_path / "p")
    store.ingest("sales", SALES)
    store.import_model(f"p.{name}", FOLDER / f"{name}.tondo", trust=[KEY])
    assert store.model(f"p.{name}:1").get("skew", {}).get("features", []) == SKEWED[name]
    if name == "rows":  # the request at END forecasts the next day
        rows = [REQUEST | {"event_time": END + timedelta(days=1)}]
        scored = store.predict_rows("p.rows:1", rows)
        assert scored["prediction"].to_pylist() == pytest.approx(PREDICTIONS["rows"])


def test_a_project_that_counts_rows_still_trains_the_same_model(tmp_path):
    export_models(tmp_path, tmp_path)
    with tondo.load(tmp_path / "rows.tondo") as model:
        assert model.predict(REQUEST, at=END)["predictions"] == PREDICTIONS["rows"]


def test_a_lookup_is_marked_now_and_equals_the_join_in_the_past(tmp_path):
    write_project(tmp_path / "p")
    store = tondo.open(tmp_path / "home")
    store.apply(tmp_path / "p")
    now = datetime.now(UTC)
    store.ingest("sales", [each | {"day": each["day"] + (now - END)} for each in SALES])
    store.materialize("past")
    assert {*store.get("times", REQUEST)["degradation"]["features"].values()} == {"skewed"}
    for at in (datetime.now(UTC), now - timedelta(days=9)):
        served = store.get("times", REQUEST, at=at)
        (joined,) = store.join([REQUEST | {"event_time": at}], "times").to_pylist()
        assert served["values"] == pytest.approx({name: joined[name] for name in served["values"]})
        assert "degradation" not in served
