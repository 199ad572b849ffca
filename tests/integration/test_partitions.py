"""A model for each store, through everything that users do with a version."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pandas as pd
import pytest

import tondo
import tondo.features as f
from tondo.app.errors import DefinitionError
from tondo.examples.bench.nightly.stores import FAMILY, VALUES, generate_sales, write_project
from tondo.training import CanvasModel, RandomSplit, Spine

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("tondo_home")]
SMALL, NEW = 5, 6
SETTINGS = {"local": True, "rounds": 30, "max_depth": 3, "eta": 0.3}


def sales():
    rows = generate_sales(10_500, 7)
    store, is_recent = rows["store_id"].to_numpy(), np.arange(len(rows)) > 9_500
    is_dropped = ((store == SMALL) & (np.arange(len(rows)) % 9 > 0)) | ((store == NEW) & ~is_recent)
    return rows.filter(~is_dropped)


@pytest.fixture
def store(tmp_path):
    store = tondo.open()
    store.apply(write_project(tmp_path / "shop"))
    store.ingest("sales", sales())
    return store


def scores_of_boosters(store, run, **options):
    """Routes the test rows by their key, without the package's runtime."""
    boosters, inputs = store.fitted_model(run, **options), store.test_inputs(run, **options)
    keys, scores = store.test_predictions(run).store_id.astype(str), pd.Series(0.0, inputs.index)
    for key, rows in inputs.groupby(keys):
        booster = boosters.get(key, boosters[None])
        scores[rows.index] = booster.inplace_predict(rows.to_numpy(), validate_features=False)
    return scores


def test_each_store_is_served_by_the_better_model(store, tmp_path, request):
    cli = request.getfixturevalue("tondo")
    single = store.train(FAMILY, promote=True, **SETTINGS)
    run = store.train(FAMILY, promote=True, partition_by="store_id", **SETTINGS)
    assert store.model(FAMILY)["version"] == 2
    assert run["metrics"]["rmse"] < 0.8 * single["metrics"]["rmse"]
    assert "5 of 6 values of store_id" in run["notes"][0]
    assert "is better than the global model alone" in run["notes"][0]
    parts, rows = store.partitions(run), store.test_predictions(run)
    assert {*parts.index[parts.model == "own"]} == {*"01234"}
    assert parts.reason[str(SMALL)] == "too few rows"
    assert parts.iloc[-1].test_rows == (rows.store_id == NEW).sum() > 0
    is_global = rows.store_id >= SMALL
    assert rows[is_global].equals(store.test_predictions(single)[is_global])
    errors = ((rows.prediction - rows.label) ** 2).groupby(rows.store_id.astype(str)).mean() ** 0.5
    assert parts.test.iloc[:-1].to_dict() == pytest.approx(errors.drop(str(NEW)).to_dict())
    assert rows.prediction.to_numpy() == pytest.approx(scores_of_boosters(store, run), rel=1e-6)
    explained = store.test_explanations(run, 50)
    totals = explained.filter(regex="base|:|_partition").sum(axis=1).to_numpy()
    assert totals == pytest.approx(rows.prediction[explained.index], 1e-4)
    assert store.rebuild(run)

    store.materialize("selling")
    store.export_model(run, tmp_path / "sales.tondo", features="all")
    model, requests = tondo.load(tmp_path / "sales.tondo"), sales()[-40:].to_pandas()
    served = [
        model.predict({"store_id": row["store_id"]}, request={n: row[n] for n in VALUES})
        for row in requests.to_dict("records")
    ]
    requests["ts"] = pd.Timestamp.now("UTC")
    offline = store.predict_rows(FAMILY, requests, time="ts")["prediction"].to_pylist()
    assert [each["predictions"][0] for each in served] == offline

    assert not store.train(FAMILY, promote=True, seed=1, **SETTINGS)["promoted"]
    changes = store.compare_runs(single, run)
    assert "partition_by" in str(changes[1])
    report = cli("features", "erase", "store", "--key", "store_id=3", "--yes").out
    assert f"model package {FAMILY}:2 contains the key" in str(report)
    assert f"metrics of {FAMILY}:2 for the entity's segment" in report
    assert f"model package {FAMILY}:1" not in str(report)


@pytest.mark.parametrize("settings", [{"refit": True}, {"refit": "all"}, {"offset": "offer:price"}])
def test_a_refit_or_an_offset_keeps_the_partitions(store, settings):
    run = store.train(FAMILY, partition_by="store_id", **SETTINGS, **settings)
    plain = store.train(FAMILY, **SETTINGS, **settings)
    assert run["metrics"]["rmse"] < 0.8 * plain["metrics"]["rmse"]
    expected = scores_of_boosters(store, run, held_out=True)
    assert store.test_predictions(run).prediction.to_numpy() == pytest.approx(expected, rel=1e-5)
    tested, served = (store.fitted_model(run, held_out=each) for each in (True, False))
    assert {k: each.num_boosted_rounds() for k, each in served.items()} == {
        k: each.num_boosted_rounds() for k, each in tested.items()
    }
    is_refit = served["0"].save_raw() != tested["0"].save_raw()
    assert is_refit == (settings.get("refit") == "all")


def test_backtests_and_searches_train_partitions(store):
    settings = {**SETTINGS, "partition_by": "store_id", "min_rows": 300}
    results = [
        store.backtest(FAMILY, every="7d", start="2023-03-28", label_delay="0s", **each)
        for each in (settings, SETTINGS)
    ]
    partitioned, single = (each["summary"]["retrained"]["value"] for each in results)
    assert partitioned < 0.8 * single
    run = store.tune(FAMILY, trials=2, **settings | {"max_depth": "2..3"})
    assert (store.partitions(run).model == "own").sum() == 5


@pytest.mark.parametrize(
    ("framework", "answer"),
    [("lightgbm", "probability"), ("xgboost", "classes"), ("xgboost", "quantiles")],
)
def test_a_model_that_is_not_better_is_not_used(store, framework, answer):
    random = np.random.default_rng(0)
    rows = pd.DataFrame(random.normal(size=(9_000, 4)), columns=[*"abcd"]).assign(id=range(9_000))
    rows["city"] = random.choice(["odd", *"uvwxyz"], len(rows))
    signal = np.where(rows.city == "odd", rows.a - rows.b, rows.a + rows.b / 4 + rows.d / 4)
    signal += random.normal(size=len(rows))
    labels = {"probability": signal > 0, "classes": np.digitize(signal, [-1, 1]).astype(str)}
    rows["y"] = labels.get(answer, signal)
    store.ingest(source := f.Source.from_frame("rows", rows), rows)
    view = f.RequestView(
        "row",
        request={**dict.fromkeys("abcd", float), "city": str},
        features={name: f.col(name) for name in [*"abcd", "city"]},
    )
    model = CanvasModel(
        "shop.cities",
        [view],
        Spine(source, label="y"),
        RandomSplit("id", 0.2),
        parameters={"max_depth": 2},
        rounds=40,
        framework=framework,
        answer=answer,
        partition_by="city",
    )
    parts = store.partitions(store.train(model, local=True))
    assert parts.model["odd"] == "own"
    gains = (parts.validation_own - parts.validation_global) * (
        1 if answer == "probability" else -1
    )
    assert (gains[parts.model == "own"] > 0).all()
    assert {*parts.reason[parts.model != "own"]} == {"not clearly better"}
    for name, hint in (("town", "city"), ("row:a", "a string")):
        with pytest.raises(DefinitionError) as error:
            store.train(replace(model, partition_by=name), local=True)
        assert hint in error.value.hint
