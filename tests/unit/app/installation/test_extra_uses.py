"""Uses of single extras. Unlike their other tests, this file imports no other extra."""

from __future__ import annotations

import numpy as np
import pytest

import tondo
from tests.support.app.shop import FAMILY, replace_in, write_project

pytestmark = pytest.mark.thorough
STEP = """
def train(context, dataset):
    from sklearn.linear_model import LogisticRegression
    from sklearn.pipeline import make_pipeline
    from sklearn.impute import SimpleImputer
    from sklearn.preprocessing import StandardScaler
    from tondo.training import fit_sklearn

    pipeline = make_pipeline(SimpleImputer(), StandardScaler(), LogisticRegression())
    return fit_sklearn(pipeline, dataset)

MODEL = CanvasModel(train=train,"""


@pytest.mark.parametrize(
    ("old", "new", "file"),
    [
        pytest.param('"xgboost"', '"lightgbm"', "model.txt", id="lightgbm"),
        pytest.param("MODEL = CanvasModel(", STEP, "model.onnx", id="sklearn"),
    ],
)
def test_a_framework_trains_the_shops_model(tmp_path, tondo_home, old, new, file):
    write_project(shop := tmp_path / "shop")
    replace_in(shop / "models/returns/model.py", old, new)
    store = tondo.open()
    store.apply(shop)
    for source in ("orders", "returns"):
        store.ingest(source, shop / f"data/{source}.csv")
    assert store.train(FAMILY, local=True, baselines="none")["metrics"]["auc"] > 0.6
    assert list(tondo_home.glob(f"artifacts/**/{file}"))


def test_the_benchmarks_onnx_model_scores_like_its_booster(tmp_path):
    import onnxruntime
    import xgboost

    from tondo.training.package.runtimes.conversion import convert_to_onnx

    rows = np.random.default_rng(0).normal(size=(50, 3)).astype(np.float32)
    booster = xgboost.train({}, xgboost.DMatrix(rows, rows.sum(axis=1)), 3)
    booster.save_model(tmp_path / "model.ubj")
    convert_to_onnx(tmp_path / "model.ubj", tmp_path / "model.onnx", 3)
    (scores,) = onnxruntime.InferenceSession(tmp_path / "model.onnx").run(None, {"features": rows})
    assert scores.ravel() == pytest.approx(booster.inplace_predict(rows), abs=1e-5)
