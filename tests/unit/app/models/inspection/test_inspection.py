"""A run's frames and comparisons, checked against scikit-learn and the models' own libraries."""

from __future__ import annotations

import shutil
from collections import Counter

import numpy as np
import pandas as pd
import pyarrow as pa
import pytest
import xgboost
from hypothesis import given
from hypothesis import strategies as st
from sklearn import metrics

import tondo as python_api
from tests.support.app.backtest_shop import DELAYED, FAMILY, BacktestShop, sale_rows
from tests.support.app.released_home import unpacked
from tests.support.app.shop import replace_in
from tests.support.loopback import on_port
from tondo.app.access.roles import Identity, Role
from tondo.app.api.application import build_app
from tondo.app.errors import BadInput, NotFound, TondoError
from tondo.app.models.inspection import operations
from tondo.app.models.inspection.service.comparing import match_rows

thorough = pytest.mark.thorough


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    return BacktestShop.create(tmp_path_factory.mktemp("shop"))


def train(shop, *arguments, **options):
    shop.define(*arguments, **options)
    return shop.client.train(FAMILY, local=True)


@pytest.fixture(scope="module")
def run(shop):
    return train(shop, options='segments=["kind"], refit="all"')


def auc(rows, column="prediction"):
    return metrics.roc_auc_score(rows["label"], rows[column])


@thorough
def test_frames_describe_the_held_out_model_without_the_project(shop, run):
    store = shop.client
    shutil.rmtree(shop.project)
    rows = store.test_predictions(run)
    assert {*rows} == {"at", "buyer_id", "amount", "kind", "label", "prediction"}
    assert auc(rows) == pytest.approx(run["value"])
    sales = rows.merge(pd.DataFrame(sale_rows()), on=["at", "buyer_id"])
    assert sales["returned"].tolist() == rows["label"].tolist()
    assert store.importances(run["run"]).index[0] == "cart:amount"
    parts = {"all": rows} | {f"kind={kind}": part for kind, part in rows.groupby("kind")}
    segments = store.segments(run)
    assert len(segments) > 1
    for name, each in segments.iterrows():
        assert (each["rows"], each["auc"]) == pytest.approx((len(parts[name]), auc(parts[name])))
    explained = store.test_explanations(run, limit=20)
    assert (len(explained), explained.attrs["unit"]) == (20, "log-odds")
    scores = 1 / (1 + np.exp(-explained.loc[:, "base":].sum(axis=1)))
    np.testing.assert_allclose(scores, rows["prediction"][explained.index], atol=1e-5)


@thorough
def test_the_booster_is_the_registered_model_unless_the_held_out_one_is_requested(shop, run):
    store = shop.client
    tested = store.test_predictions(run)
    served = store.predict_rows(run, tested[["at", "buyer_id", "amount"]], time="at")
    assert not np.allclose(tested["prediction"], served["prediction"])
    for held_out, rows in ((True, tested), (False, served)):
        booster = store.fitted_model(run, held_out=held_out)
        matrix = xgboost.DMatrix(store.test_inputs(run, held_out=held_out))
        np.testing.assert_allclose(booster.predict(matrix), rows["prediction"], atol=1e-6)
        assert "cart__amount" in booster.get_score()


def outputs(rows, prefix="prediction"):
    return rows.filter(regex=f"^{prefix}").to_numpy()


def rmse(rows):
    return metrics.mean_squared_error(outputs(rows, "label"), outputs(rows)) ** 0.5


def pinball(rows):
    loss = metrics.mean_pinball_loss
    return np.mean([loss(rows["label"], rows[f"prediction_{q}"], alpha=q) for q in (0.1, 0.5, 0.9)])


def ndcg(rows):
    groups = [each for _, each in rows.groupby("visit") if each["label"].any()]
    return np.mean(
        [metrics.ndcg_score([g["label"]], [g["prediction"]]) if len(g) > 1 else 1 for g in groups]
    )


KINDS = {
    "value": ('label="amount"', 'framework="lightgbm"', rmse),
    "values": ('label={"a": "amount", "b": "returned"}', 'framework="torch"', rmse),
    "classes": (
        'label="kind"',
        'metric="accuracy"',
        lambda rows: np.mean(rows["label"] == rows["predicted_class"]),
    ),
    "quantiles": ('label="amount"', "", pinball),
    "ranking": ('label="returned", group="visit"', "", ndcg),
    "retrieval": (
        'label="amount"',
        'framework="torch", parameters={"items": ["cart"]}, metric="mrr"',
        lambda rows: np.mean(1 / (1 + (rows["best_rank"] + rows["worst_rank"]) / 2)),
    ),
}


@thorough
@pytest.mark.parametrize("kind", KINDS)
def test_each_kind_of_answer_gives_the_runs_metric(shop, kind):
    label, options, measure = KINDS[kind]
    store, run = shop.client, train(shop, label, f"answer={kind!r}, {options}")
    rows, model, inputs = (
        store.test_predictions(run),
        store.fitted_model(run),
        store.test_inputs(run),
    )
    assert measure(rows) == pytest.approx(run["value"])
    again = store.compare_runs(run, run)[1]
    assert (again["value"], again["verdict"]) == (pytest.approx(run["value"]), "same")
    if "torch" in options:
        import torch

        scores = model(torch.tensor(inputs.to_numpy())).numpy()
    else:
        scores = model.predict(inputs if "lightgbm" in options else xgboost.DMatrix(inputs))
    scores = np.sort(scores) if kind == "quantiles" else scores.reshape(len(rows), -1)
    if kind != "retrieval":
        np.testing.assert_allclose(scores, outputs(rows), atol=1e-4)
    explained = store.test_explanations(run, limit=5)
    totals = explained.loc[:, "base":].sum(axis=1).to_numpy().reshape(5, -1)
    if kind == "classes":
        totals = np.exp(totals) / np.exp(totals).sum(axis=1, keepdims=True)
    np.testing.assert_allclose(totals, scores[explained.index.unique()], atol=1e-3)


@thorough
def test_other_features_splits_and_families_are_compared_on_shared_rows(shop, run):
    store = shop.client
    shop.define(
        DELAYED, 'without=["cart:amount"]', split='RandomSplit("id", test=0.6)', service="new"
    )
    replace_in(shop.project / "models/returns/model.py", FAMILY, "outlet.other")
    for old, new in {
        '"checkout"': '"new"',
        '"count": f.count().over(f.days(14))': '"count": f.count().over(f.days(3)), "n": f.count()',
    }.items():
        replace_in(shop.project / "definitions.py", old, new)
    other = store.train("outlet.other", project=shop.project, local=True, max_depth=2)
    comparison = store.compare_runs(run["run"], "outlet.other:1")
    first, second = comparison
    both = store.test_predictions(run).merge(store.test_predictions(other), on=["at", "label"])
    assert len(both) == first["rows"] < first["testRows"] < second["testRows"]
    values = auc(both, "prediction_x"), auc(both, "prediction_y")
    assert comparison.to_pandas()["auc"].tolist() == pytest.approx(values)
    assert second["difference"] == pytest.approx(values[1] - values[0])
    samples = (both.sample(frac=1, replace=True, random_state=seed) for seed in range(200))
    error = np.std([auc(each, "prediction_y") - auc(each, "prediction_x") for each in samples])
    assert second["high"] - second["low"] == pytest.approx(2 * 1.96 * error, rel=0.2)
    changes = [second[name] for name in ("added", "removed", "changed", "fields", "verdict")]
    assert changes == [["history:n"], ["cart:amount"], ["history:count"], ["split"], "worse"]
    assert second["parameters"]["max_depth"] == 2
    assert f"2 runs on the same {len(both)} test rows" in repr(comparison)
    developer = Identity("key:ann", {"outlet": Role.DEVELOPER})
    request = {"reference": first["version"], "request": {"others": [second["version"]]}}
    with pytest.raises(NotFound, match='other:1" not found'):  # it is in no project
        operations.compare_runs.call(store._transport.platform, developer, advance=print, **request)


@thorough
def test_another_label_or_test_period_is_refused(shop, run):
    with pytest.raises(BadInput, match="not comparable, because the label has changed"):
        shop.client.compare_runs(run, train(shop, 'label=f.col("amount") > 70'))
    shop.define()
    until = run["parameters"]["train_until"]
    with pytest.raises(BadInput, match="0 test rows in common"):
        shop.client.compare_runs(run, shop.client.train(FAMILY, local=True, test_until=until))


@thorough
def test_rows_that_a_custom_step_changed_are_refused(shop):
    code = """from dataclasses import replace
def prepare(context):
    dataset = steps.prepare(context)
    return replace(dataset, test=replace(dataset.test, label=1 - dataset.test.label))
"""
    run = train(shop, options="prepare=prepare", code=code)
    with pytest.raises(BadInput, match="its prepare step"):
        shop.client.test_predictions(run)


@thorough
def test_a_remote_developer_gets_the_same_rows_and_is_audited(shop, run):
    store, platform = shop.client, shop.client._transport.platform
    with on_port(build_app(platform)) as port:
        developer, viewer = (
            python_api.connect(
                f"http://127.0.0.1:{port}",
                platform.keys().create(role, role=role, projects=["outlet"]),
            )
            for role in ("developer", "viewer")
        )
        assert developer.test_predictions(run).equals(store.test_predictions(run))
        assert developer.compare_runs(run, run) == store.compare_runs(run, run)
        assert viewer.importances(run).equals(store.importances(run))
        assert viewer.fitted_model(run).get_dump() == store.fitted_model(run).get_dump()
        with pytest.raises(TondoError, match="developer role"):
            viewer.test_predictions(run)
    reads = map(str, store.audit_reads())
    assert any("key:developer" in read and "test predictions" in read for read in reads)


@thorough
def test_an_estimator_is_returned_as_onnx_and_entities_are_resampled(shop):
    code = """from sklearn.tree import DecisionTreeClassifier
def train(context, dataset):
    return fit_sklearn(DecisionTreeClassifier(max_depth=2), dataset)
"""
    label = "label=Label(sales, f.count() > 0, within=f.days(3), on=buyer, wait=f.hours(1))"
    trees = train(shop, label)
    run = train(shop, label, 'train=train, columns={"a": f.ref("cart:amount")}', code=code)
    session = run.fitted_model()
    scores = session.run(None, {session.get_inputs()[0].name: run.inputs().to_numpy()})[-1]
    np.testing.assert_allclose(
        scores.reshape(len(scores), -1)[:, -1], run.predictions()["prediction"]
    )
    row, expected = (
        shop.client.compare_runs(trees, run)[1],
        shop.client.measure_difference(trees, run),
    )
    for name in ("rows", "difference", "low", "high"):
        assert row[name] == pytest.approx(expected[name])


@thorough
def test_a_version_of_an_earlier_release_has_test_predictions(tmp_path):
    store = python_api.open(unpacked(tmp_path, 4) / ".tondo")
    run = store.run("shop.returned:1")
    assert auc(run.predictions()) == pytest.approx(run["metrics"]["auc"])
    assert repr(run).startswith("shop.returned:1 auc")


@given(st.lists(st.lists(st.none() | st.integers(0, 5), min_size=1), min_size=1, max_size=4))
def test_rows_match_if_they_occur_equally_often(columns):
    counts = [Counter(column) for column in columns]
    shared = [key for key in columns[0] if len({count[key] for count in counts}) == 1]
    matches = match_rows([pa.table({"key": pa.array(each, pa.int64())}) for each in columns])
    for column, indexes in zip(columns, matches, strict=True):
        assert [column[index] for index in indexes] == shared
        assert len({*indexes}) == len(shared)
