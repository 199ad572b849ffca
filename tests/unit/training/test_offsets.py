"""An offset is added back by one more tree, in a plain XGBoost model."""

from types import SimpleNamespace

import numpy as np
import pyarrow as pa
import pytest
import xgboost

from tondo.app.projects.apply.service.training_settings import parse_training_settings
from tondo.features import ref
from tondo.features.errors import BadInput, DefinitionError
from tondo.training import CanvasModel, RandomSplit, Spine
from tondo.training.caching.keys import serialize_definition
from tondo.training.dataset import Split
from tondo.training.package.columns import MatrixColumn
from tondo.training.package.runtimes.xgboost import compute_contributions, read_gains
from tondo.training.package.structure.booster import check_booster
from tondo.training.package.structure.ubjson import read_ubjson
from tondo.training.trainers.offsets import fit_offset

VALUES = {
    "walk": lambda random: 130_000 + random.normal(0, 200, 500).cumsum(),
    "skewed": lambda random: random.lognormal(0, 3, 500),
    "counts": lambda random: random.poisson(2, 500),
    "neighbors": lambda random: 2**24 + 2 * random.integers(0, 9, 500),
    "constant": lambda random: np.full(500, -7.5),
}


def dataset(values):
    """The offset is the third input, after a list."""
    noise = np.random.default_rng(1).normal(size=(len(values), 2))
    matrix = np.column_stack([noise, values]).astype(np.float32)
    columns = [MatrixColumn("v__pair", ref("v:pair"), 2), MatrixColumn("v__last", ref("v:last"))]
    label = np.nan_to_num(values) + noise[:, 0]
    return SimpleNamespace(columns=columns, train=Split(pa.table({}), matrix, label))


def predict(model, matrix):
    return xgboost.Booster(model_file=bytearray(model)).inplace_predict(matrix).astype(float)


def train(rows):
    booster = xgboost.train({"nthread": 1}, xgboost.DMatrix(rows.matrix, rows.label), 3)
    return bytes(booster.save_raw("ubj"))


@pytest.mark.parametrize("kind", VALUES)
def test_the_tree_adds_the_input_within_the_documented_error(kind):
    random = np.random.default_rng(0)
    values = VALUES[kind](random).astype(np.float32).astype(float)
    data = dataset(np.append(values, np.nan))
    offset = fit_offset("v:last", data)
    plain = train(offset.subtract(data.train))
    model = offset.add_to(plain)
    check_booster(read_ubjson(model), 3)

    span = np.ptp(values)
    low, high = values.min() - 2 * span, values.max() + 2 * span
    queries = np.array([*values, *random.uniform(low, high, 2_000), np.nan])
    rows = dataset(queries).train
    added = predict(model, rows.matrix) - predict(plain, rows.matrix)
    expected = np.nan_to_num(rows.matrix[:, 2], nan=np.median(values))
    rounding = 2e-7 * (np.abs(expected) + 10)
    step = max(np.std(data.train.label[:-1] - values) / 8, span / 9_360)
    assert (np.abs(added - expected) <= step / 2 + rounding).all()
    # What training subtracts is what serving adds.
    assert (np.abs(rows.label - offset.subtract(rows).label - added) <= rounding).all()


@pytest.mark.parametrize("kind", VALUES)
def test_the_tree_follows_a_series_far_beyond_its_training_values(kind, tmp_path):
    random = np.random.default_rng(0)
    values = VALUES[kind](random).astype(np.float32).astype(float)
    data = dataset(values)
    offset = fit_offset("v:last", data)
    plain = train(offset.subtract(data.train))
    (path := tmp_path / "model.ubj").write_bytes(model := offset.add_to(plain))
    middle, radius = values.min() + np.ptp(values) / 2, 2.5 * (np.ptp(values) or 1)
    for reach, error in (10, 0.004), (0.9e12, 0.033):
        distances = random.choice([-radius, radius], 500) * reach ** random.uniform(size=500)
        matrix = dataset(middle + distances).train.matrix
        added = predict(model, matrix) - predict(plain, matrix)
        rounding = 2e-7 * np.abs(matrix[:, 2])
        assert (np.abs(added - matrix[:, 2]) <= error * np.abs(distances) + rounding).all()
        shares = compute_contributions(path, matrix, [0, 0, 0])[:, 0]
        np.testing.assert_allclose(shares.sum(axis=1), predict(model, matrix), 1e-3, 1e-3 * radius)


def test_small_values_are_as_exact_as_large_ones():
    values = VALUES["skewed"](np.random.default_rng(0))
    data = dataset(values)
    levels = data.train.label - fit_offset("v:last", data).subtract(data.train).label
    np.testing.assert_allclose(levels, values, rtol=1e-6)


def test_explanations_credit_the_input(tmp_path):
    values = VALUES["walk"](np.random.default_rng(0))
    data = dataset(values)
    offset = fit_offset("v:last", data)
    (path := tmp_path / "model.ubj").write_bytes(offset.add_to(train(offset.subtract(data.train))))
    shares = compute_contributions(path, data.train.matrix, [0, 0, 0])[:, 0]
    np.testing.assert_allclose(shares[:, 2], values - values.mean(), atol=0.01 * values.std())
    assert read_gains(path, 3)[2] == pytest.approx(len(values) * values.var(), rel=0.05)


@pytest.mark.parametrize(
    ("name", "value", "problem"),
    [("v:lats", 1, "not a numeric"), ("v:pair", 1, "not a numeric"), ("v:last", np.nan, "null")],
)
def test_an_unusable_input_is_refused(name, value, problem):
    with pytest.raises(BadInput, match=problem) as caught:
        fit_offset(name, dataset(np.full(9, value)))
    assert "--set offset=none" in caught.value.hint


def model(**options):
    return CanvasModel("a.b", "inputs", Spine("lake.t", label="y"), RandomSplit("id"), **options)


@pytest.mark.parametrize(
    "options",
    [
        {"answer": "quantiles"},
        {"answer": "value", "framework": "lightgbm"},
        {"parameters": {"objective": "count:poisson"}},
        {"answer": "value", "parameters": {"booster": "dart"}},
    ],
)
def test_it_needs_trees_whose_sum_is_the_prediction(options):
    model(**options)
    with pytest.raises(DefinitionError, match="offset needs"):
        model(offset="v:last", **options)


def test_a_setting_removes_it_and_restores_the_digest():
    with_offset = model(answer="value", offset="v:last")
    assert with_offset.settings()["offset"] == serialize_definition(with_offset)["offset"]
    assert "offset" not in serialize_definition(with_offset.with_settings({"offset": "none"}))


def test_a_custom_step_keeps_its_own_parameter_of_that_name():
    custom = model(answer="value", train=lambda context, dataset: None)
    changed = custom.with_settings(parse_training_settings({"offset": "3"}))
    assert (changed.offset, changed.parameters) == ("", {"offset": 3})
    for text, expected in (("v:last", "v:last"), ("none", "")):
        settings = parse_training_settings({"offset": text})
        assert model(answer="value", offset="v:a").with_settings(settings).offset == expected
