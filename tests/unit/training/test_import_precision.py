"""Imported models decide as their library does, also for numbers right beside a threshold."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import lightgbm
import numpy as np
import onnxruntime
import pandas as pd
import pytest
import xgboost
from skl2onnx.common.data_types import DoubleTensorType
from sklearn.compose import make_column_transformer
from sklearn.ensemble import HistGradientBoostingRegressor, RandomForestRegressor, VotingRegressor
from sklearn.linear_model import Ridge
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import KBinsDiscretizer, StandardScaler

from tests.support.training.import_cases import FAMILY, TREES, case_of, exported
from tests.support.training.model_checks import imported, in_a_batch, over_http, table_of
from tondo.features.online.memory import MemoryStore
from tondo.features.system.clock import SystemClock
from tondo.serving.inference.scores import build_feature_matrix
from tondo.serving.inputs.tensors import Tensor
from tondo.serving.models.desired import DesiredModel
from tondo.serving.models.loader import ReplicaLoader
from tondo.training.package.contributions import compute_contributions
from tondo.training.package.validation import compare_samples

FIELDS = ["amount", "price"]
LEVELS = {"amount": 1e6 + np.arange(-4, 5) * 0.7, "price": np.arange(-3, 4) / 10}


def boosted(**options: Any) -> Any:
    return lightgbm.LGBMRegressor(**TREES, learning_rate=1, verbose=-1, **options)


def histograms() -> Any:
    return HistGradientBoostingRegressor(max_iter=5, learning_rate=1)


def scaled(model: Any) -> Any:
    return make_pipeline(make_column_transformer((StandardScaler(), FIELDS)), model)


def draw(random: np.random.Generator, values: dict[str, Any], missing: float) -> pd.DataFrame:
    rows = pd.DataFrame({name: random.choice(values[name], 600) for name in FIELDS})
    return rows.mask(random.random(rows.shape) < missing)


def beside_splits(levels: Any) -> Any:
    """Trees split halfway between two values, and LightGBM also just beside zero."""
    splits = np.append((levels[1:] + levels[:-1]) / 2, [1e-35, -1e-35, np.float32(-1e-35), 0])
    steps = np.array([0, 1e-13, 1e-10, 2e-8, 1e-7])
    near = splits[:, None] * (1 + np.append(steps, -steps))
    return np.concatenate([near.ravel(), *(np.nextafter(splits, end) for end in (-9e9, 9e9))])


@pytest.mark.parametrize(
    ("model", "file", "runtime", "missing"),
    [
        (boosted(), "m.txt", "trees", 0.1),
        (boosted(), "m.joblib", "trees", 0.1),
        (boosted(zero_as_missing=True), "m.txt", "lightgbm", 0.1),
        (xgboost.XGBRegressor(**TREES), "m.ubj", "trees", 0.1),
        (RandomForestRegressor(**TREES), "m.joblib", "onnx", 0.1),
        (histograms(), "m.joblib", "onnx", 0.1),
        (scaled(boosted()), "m.joblib", "onnx", 0.1),
        (make_pipeline(StandardScaler(), RandomForestRegressor(**TREES)), "m.joblib", "onnx", 0),
        (make_pipeline(KBinsDiscretizer(2), Ridge()), "m.joblib", None, 0),
        (VotingRegressor([("trees", histograms())]), "m.joblib", "python", 0.1),
        (make_pipeline(StandardScaler(), Ridge()), "m.onnx", "onnx", 0),
    ],
)
def test_every_path_agrees_with_the_library(
    tmp_path: Path, model: Any, file: str, runtime: str | None, missing: float
) -> None:
    random = np.random.default_rng(0)
    own = draw(random, LEVELS, missing)
    label = np.sin(own["amount"].fillna(0) * 9) + np.cos(own["price"].fillna(1) * 40)
    model.fit(own.to_numpy() if file == "m.onnx" else own, label)
    rows = draw(random, {name: beside_splits(LEVELS[name]) for name in FIELDS}, missing)
    if file == "m.onnx":
        model = exported(model, [("X", DoubleTensorType([None, 2]))])
        expected = onnxruntime.InferenceSession(model).run(None, {"X": rows.to_numpy()})[0].ravel()
    else:
        expected = model.predict(rows)
    case = case_of(model, tmp_path / file, FIELDS, "value")
    family = draw(random, LEVELS, 0).sample(len(FAMILY), replace=True, random_state=0)
    package = imported(replace(case, rows=case.rows.assign(**family.to_dict("list"))), tmp_path)
    assert runtime in (None, package.manifest.parity.served)
    compare_samples(package.path, package.digest)
    expected, rows = pytest.approx(expected, rel=1e-5, abs=1e-5), rows.astype(object)
    table = table_of(rows := rows.where(rows.notna(), None), FIELDS, "form__")
    assert in_a_batch(package, table) == expected
    assert over_http(package, rows.to_dict("records"))[: len(rows)] == expected
    if package.has_own_code:
        return
    loader = ReplicaLoader(*[MemoryStore()] * 2, SystemClock(), cache_us=0, shared_us=0)
    loaded = loader.model(DesiredModel("m", 1, str(package.path), package.digest))
    tensors = {"features": Tensor("features", "FP64", rows.to_numpy(float))}
    assert (
        loaded.predict(build_feature_matrix(tensors, loaded.columns, {}, loaded.dtype)) == expected
    )
    if runtime != "onnx":
        parts = compute_contributions(package, package.open_runtime(), package.prepare_table(table))
        assert parts.total.ravel() == expected
