"""Inputs that a model may misread get a remark, in every file format."""

from __future__ import annotations

import runpy
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import lightgbm
import numpy as np
import pandas as pd
import pyarrow as pa
import pytest
import xgboost
from skl2onnx import to_onnx
from sklearn.linear_model import Ridge
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import OneHotEncoder

from tests.support.training.generated_models import weighted_sum
from tests.support.training.import_cases import OWN, TREES, case_of
from tests.support.training.import_errors import save_function
from tests.support.training.model_checks import in_a_batch, prepared
from tondo.features import col
from tondo.features.errors import BadInput, DamagedData
from tondo.training import custom_model, steps
from tondo.training.dataset import make_dataset
from tondo.training.package.columns import compile_table
from tondo.training.package.input_remarks import position_warning
from tondo.training.package.mlflow import pack_mlflow_model
from tondo.training.trainers.estimators.imported import load_in_process, select_inputs
from tondo.training.trainers.estimators.imputation import impute_missing
from tondo.training.trainers.estimators.pickled import import_pickle_in_process, is_pickle
from tondo.training.trainers.estimators.readers import estimator_feature_names
from tondo.training.trainers.native_import import import_native_model

pytestmark = [
    pytest.mark.thorough,
    pytest.mark.filterwarnings("ignore"),
    pytest.mark.usefixtures("no_plots"),
]

FIELDS = ["items", "price"]
SUFFIXES = [".ubj", ".txt", ".onnx", ".joblib"]


def remark_of(model: Any, file: Path, fields: list[str]) -> str:
    """The remark with which a model is imported."""
    _, dataset, options = prepared(case_of(model, file, fields, "value"), file.parent)
    if is_pickle(file):
        return "; ".join(map(str, import_pickle_in_process(file, dataset, options).remarks))
    return "; ".join(
        map(str, import_native_model(file, dataset, options, load=load_in_process).remarks)
    )


def trees(suffix: str, rows: Any) -> Any:
    """A model that can be saved with this suffix."""
    if suffix == ".ubj":
        return xgboost.XGBRegressor(enable_categorical=True, **TREES).fit(rows, OWN.price)
    return lightgbm.LGBMRegressor(verbose=-1, **TREES).fit(rows, OWN.price)


@pytest.mark.parametrize("suffix", [*SUFFIXES, ".mlflow"])
@pytest.mark.parametrize("has_names", [False, True])
def test_inputs_without_names_are_listed(tmp_path: Path, suffix: str, has_names: bool) -> None:
    """Once, and only those."""
    rows = OWN[FIELDS] if has_names else OWN[FIELDS].to_numpy(np.float32)
    if suffix == ".mlflow":
        save_function(tmp_path, lambda rows: rows.sum(axis=1), rows)
        model = pack_mlflow_model(tmp_path / "saved", tmp_path).read_bytes()
    elif suffix != ".onnx":
        model = trees(suffix, rows)
    elif has_names:
        model = weighted_sum(dict.fromkeys(FIELDS, "float32"))
    else:
        model = to_onnx(Ridge().fit(rows, OWN.price), rows).SerializeToString()
    remark = remark_of(model, tmp_path / f"m{suffix}", FIELDS)
    assert remark.count("in this order") == (not has_names)


@pytest.mark.parametrize("suffix", SUFFIXES)
@pytest.mark.parametrize("prefix", ["", "old "])
def test_unknown_categories_are_reported(tmp_path: Path, suffix: str, prefix: str) -> None:
    """Once, if the model spells them differently."""
    rows = prefix + OWN[["zone"]]
    if suffix == ".onnx":
        pipeline = make_pipeline(OneHotEncoder(handle_unknown="ignore"), Ridge())
        model = to_onnx(pipeline.fit(rows, OWN.price), rows).SerializeToString()
    else:
        model = trees(suffix, rows.astype("category"))
    remark = remark_of(model, tmp_path / f"m{suffix}", ["zone"])
    assert remark.count("not among the model's categories") == bool(prefix)


def test_a_single_input_of_another_name_is_reported(tmp_path: Path) -> None:
    """It is refused if that is the name of another feature."""
    remark = remark_of(weighted_sum({"cost": "float32"}), tmp_path / "m.onnx", ["price"])
    assert "no column cost, so form__price is used for that input" in remark
    _, dataset, _ = prepared(case_of(b"", tmp_path / "m.pkl", FIELDS, "value"), tmp_path)
    with pytest.raises(BadInput, match="input price, but the family's only column is form__items"):
        position_warning(dataset.plan, dataset.columns[:1], "price")


def stand_in(module: str, name: str, **attributes: Any) -> Any:
    """An object that looks like one of a library which the tests do not install."""
    return type(name, (), {"__module__": module, **attributes})()


def statsmodels_result(data: str, names: list[str], **attributes: Any) -> Any:
    """A stand-in for the result of ``OLS.fit``."""
    rows = stand_in("statsmodels", data, frame=attributes.pop("frame", None))
    model = SimpleNamespace(data=rows, exog_names=names, **attributes)
    return stand_in("statsmodels.regression", "RegressionResultsWrapper", model=model)


@pytest.mark.parametrize(
    ("model", "order"),
    [
        (stand_in("catboost.core", "CatBoost", feature_names_=["price", "items"]), FIELDS[::-1]),
        (statsmodels_result("PandasData", ["price", "items"]), FIELDS[::-1]),
        (statsmodels_result("PandasData", ["Intercept", "price"], formula="y ~ price"), ["price"]),
        (
            statsmodels_result(
                "PandasData",
                ["C(items)[T.2]", "np.log(Q('price'))"],
                formula="y ~ C(items) + np.log(Q('price'))",
                frame=pd.DataFrame(columns=["y", "price", "log", "C", "items", "zone"]),
            ),
            FIELDS[::-1],
        ),
        (statsmodels_result("ModelData", ["x1", "x2"]), FIELDS),
    ],
)
def test_catboost_and_statsmodels_are_matched_by_name(
    tmp_path: Path, model: Any, order: list[str]
) -> None:
    """Except for the names that statsmodels makes up."""
    _, dataset, _ = prepared(case_of(b"", tmp_path / "m.pkl", FIELDS, "value"), tmp_path)
    inputs = select_inputs(dataset, estimator_feature_names(model), None).inputs
    assert [name for c in inputs for name in c.expr.names()] == [f"form__{n}" for n in order]


@pytest.mark.parametrize(("first", "is_declared"), [(0, False), (0, True), (2**53, False)])
def test_a_class_never_gets_a_rounded_integer(
    tmp_path: Path, first: int, is_declared: bool
) -> None:
    """It is exact if the training had such integers or declared the types, or else refused."""
    source = "class Rule:\n def predict(self, rows):\n  return rows.id.fillna(0).map(int) % 10"
    (tmp_path / "rule.py").write_text(source)
    case = case_of(b"", tmp_path / "m.pkl", ["items"], "value")
    case.rows["items"] = range(first, first + len(case.rows))
    context, _, _ = prepared(case, tmp_path)
    model = replace(context.model, columns={"id": col("form__items")})
    dataset = make_dataset(model, context.frame)
    assert {*map(int, dataset.frame("train").id)} == {
        *dataset.train.table["form__items"].to_pylist()
    }
    rule = runpy.run_path(str(tmp_path / "rule.py"))["Rule"]
    fitted = custom_model(rule, dataset, declared_types=is_declared)
    assert not fitted.remarks
    package = steps.assemble(context, dataset, fitted)
    rows = pa.table({"form__items": [2**53 + 1, None, -(2**62) - 1]})
    if first or is_declared:
        assert [*in_a_batch(package, rows)] == [3, 0, 5]
    else:
        with pytest.raises(DamagedData, match="declared_types=True"):
            in_a_batch(package, rows)


def test_a_single_category_in_another_case_is_reported(tmp_path: Path) -> None:
    """As after cleaning some values in a notebook."""
    rarest = OWN.zone.value_counts().index[-1]
    rows = OWN[["zone"]].replace(rarest, f"{rarest.swapcase()} ").astype("category")
    assert "not among the model's categories" in remark_of(
        trees(".txt", rows), tmp_path / "m.txt", ["zone"]
    )


def test_the_median_takes_the_place_of_nan_too(tmp_path: Path) -> None:
    """That is how json.dumps writes a gap of pandas."""
    model = Ridge().fit(OWN[["price"]], OWN.price)
    _, dataset, _ = prepared(case_of(model, tmp_path / "m.joblib", ["price"], "value"), tmp_path)
    [column] = impute_missing(dataset, {dataset.columns[0].name: 7.0}).columns
    rows = pa.table({column.expr.names()[0]: [1.0, None, np.nan]})
    assert compile_table(dataset.plan, [column])(rows).ravel().tolist() == [1, 7, 7]
