"""Models with Python code answer as in their library, or fail with the true reason."""

from __future__ import annotations

import runpy
import subprocess
import sys
from collections import namedtuple
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import lightgbm
import numpy as np
import pandas as pd
import pytest
import xgboost
from sklearn.linear_model import Ridge
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import OneHotEncoder

from tests.support.training.import_cases import OWN, case_of, refusal, served
from tests.support.training.import_errors import save_function
from tests.support.training.model_checks import imported, in_a_batch, over_http, prepared, table_of
from tests.support.training.output_names import LEVELS, graph
from tondo.app.models.runs.service.user_errors import locate_user_errors
from tondo.features.errors import BadInput, TondoError
from tondo.training import custom_model, steps
from tondo.training.checks.missing_predictions import non_finite_prediction_remarks
from tondo.training.package.mlflow import pack_mlflow_model, unpack_model
from tondo.training.package.onnx_models import select_served_outputs
from tondo.training.package.output_matching import OutputOptions
from tondo.training.package.own_code.main import ModelInvoker
from tondo.training.trainers.importing import import_model_file

pytestmark = [pytest.mark.thorough, pytest.mark.filterwarnings("ignore")]

ROWS = pd.DataFrame({"zone": ["30", "7"], "items": [2, 5], "price": [0.5, 1.1]})
Size = namedtuple("Size", "h w")
RECORDS = np.rec.fromarrays([[1.0, 2.0], [3.0, 4.0]], names="h,w")


def mlflow_answers(folder: Path) -> list[Any]:
    """Imports the model in the subfolder ``saved``, and returns its answers for ROWS."""
    context, dataset, options = prepared(case_of(b"", folder / "m.pkl", [*ROWS], "value"), folder)
    with (
        locate_user_errors(folder),
        unpack_model(pack_mlflow_model(folder / "saved", folder)) as (file, logged),
    ):
        fitted = import_model_file(file, dataset, replace(options, logged=logged))
        context = replace(context, model=replace(context.model, parameters={"imported": file.name}))
        package = steps.assemble(context, dataset, fitted)
    return in_a_batch(package, table_of(ROWS, [*ROWS], "form__"))


@pytest.mark.parametrize(
    ("example", "predict"),
    [
        (ROWS.astype({"zone": int, "items": str}), lambda x: x.zone + (x["items"] == "5")),
        ({"zone": np.array([30, 7], np.uint8)}, lambda x: x["zone"] * 0.5),
    ],
)
def test_codes_get_the_types_of_the_signature(tmp_path: Path, example: Any, predict: Any) -> None:
    """Texts become integers and the reverse, in columns or in a single named tensor."""
    expected = save_function(tmp_path, predict, example).predict(example)
    assert mlflow_answers(tmp_path) == list(expected)


@pytest.mark.parametrize(("dtype", "words"), [(int, "reads it as int64"), (float, "KeyError: 'x'")])
def test_mlflow_errors_do_not_blame_the_project(tmp_path: Path, dtype: type, words: str) -> None:
    """Whether a value does not fit the signature, or the model raises an error."""
    save_function(tmp_path, lambda rows: rows["x"], ROWS[["price"]].astype(dtype))
    with pytest.raises(TondoError, match=words) as error:
        mlflow_answers(tmp_path)
    assert "project's code" not in error.value.hint
    assert "saved.py" not in error.value.what


def test_a_failure_without_a_signature_asks_for_one(tmp_path: Path) -> None:
    """Like CatBoost, the model looks for the names that it was fitted on."""
    save_function(tmp_path, lambda rows: rows["price"], None)
    with pytest.raises(BadInput, match=r"no signature.*form__price.*\nHint: .*infer_signature"):
        mlflow_answers(tmp_path)


SAVE_WITH_CODE = """
import mlflow.sklearn, pandas as pd, estimator
from sklearn import linear_model, pipeline, preprocessing
rows = pd.DataFrame({"items": [2, 5]})
square = preprocessing.FunctionTransformer(estimator.square)
model = pipeline.make_pipeline(square, linear_model.Ridge()).fit(rows, [1, 9])
options = {"serialization_format": "pickle", "pip_requirements": []}
mlflow.sklearn.save_model(model, "saved", code_paths=["estimator.py", "powers.py"], **options)
print(*model.predict(rows))
"""


def test_a_pickle_finds_the_code_that_was_logged_with_it(tmp_path: Path) -> None:
    """Including a module that is imported late, and one with the name of Tondo's wrapper."""
    (tmp_path / "estimator.py").write_text("def square(x):\n import powers\n return x**powers.TWO")
    (tmp_path / "powers.py").write_text("TWO = 2")
    printed = subprocess.check_output([sys.executable, "-c", SAVE_WITH_CODE], cwd=tmp_path)
    assert mlflow_answers(tmp_path) == pytest.approx([*map(float, printed.split())])


def test_an_unseen_category_is_an_error_with_a_hint(tmp_path: Path) -> None:
    """A default OneHotEncoder raises an error in scikit-learn too."""
    model = make_pipeline(OneHotEncoder(), Ridge()).fit(OWN[["town"]], OWN.price)
    case = case_of(model, tmp_path / "m.joblib", ["town"], "value")
    with pytest.raises(TondoError, match=r"Oz.*\nHint: .*handle_unknown='ignore'"):
        served(case, pd.DataFrame({"town": ["Oz"]}))


def test_a_request_with_an_unseen_category_gets_the_reason(tmp_path: Path) -> None:
    """But not the value, which could be a stored feature."""
    model = make_pipeline(OneHotEncoder(), Ridge()).fit(OWN[["town"]], OWN.price)
    package = imported(case_of(model, tmp_path / "m.joblib", ["town"], "value"), tmp_path)
    with pytest.raises(
        AssertionError, match="a category that was not seen in training"
    ) as response:
        over_http(package, [{"town": "Atlantis"}])
    assert "Atlantis" not in str(response.value)


def read_result(result: Any) -> Any:
    """The scores of a class that returns this for two rows, in a family of the targets w and h."""
    about = {"columns": {"x": "number"}, "answer": {"kind": "values", "names": ["w", "h"]}}
    return ModelInvoker(SimpleNamespace(predict=lambda _: result), about).predict(
        np.ones((2, 1)), {}
    )


@pytest.mark.parametrize(
    "result",
    [
        RECORDS,
        np.ma.array(RECORDS),
        Size([1, 2], [3, 4]),
        [Size(1, 3), Size(2, 4)],
        [pd.Series({"h": 1, "w": 3}), pd.Series({"w": 4, "h": 2})],
    ],
)
def test_records_are_read_by_name(result: Any) -> None:
    """Like the columns of a data frame."""
    assert read_result(result).tolist() == [[3, 1], [4, 2]]


@pytest.mark.parametrize("result", [["a", "b"], [[1], [2, 3]], object(), np.ones((2, 2), "m8[s]")])
def test_other_results_are_described(result: Any) -> None:
    """Training reports this message as a BadInput."""
    with pytest.raises(ValueError, match=r"^predict returned .* cannot be read as numbers"):
        read_result(result)


@pytest.mark.parametrize(
    ("name", "words"), [("amount", "train rows"), ("items", "in form__items.")]
)
def test_nan_values_get_a_warning(tmp_path: Path, name: str, words: str) -> None:
    """Even if the family's rows do not have the gap that causes them."""
    source = f"class Rule:\n def predict(self, rows):\n  return rows.form__{name}"
    (tmp_path / "rule.py").write_text(source)
    case = case_of(b"", tmp_path / "m.pkl", ["amount", "items"], "value")
    context, dataset, _ = prepared(case, tmp_path)
    rule = runpy.run_path(str(tmp_path / "rule.py"))["Rule"]
    package = steps.assemble(context, dataset, custom_model(rule, dataset))
    with closing(package.open_runtime()) as runtime:
        (remark,) = non_finite_prediction_remarks(dataset.for_package(package), runtime)
    assert words in str(remark)


@pytest.mark.parametrize(
    "spelling", ["q{}", "q0_{}", "quantile_0p{}", "price_{}", "etaP{}", "{}th"]
)
@pytest.mark.parametrize("is_chosen", [False, True])
def test_onnx_outputs_of_other_levels_are_refused(spelling: str, is_chosen: bool) -> None:
    """However they are spelled, and even if the option names them."""

    def outputs(*levels: int) -> list[str]:
        names = tuple(map(spelling.format, levels))
        return select_served_outputs(graph([*names]), LEVELS, OutputOptions({}, names * is_chosen))

    assert len(outputs(10, 50, 90)) == 3
    with pytest.raises(BadInput, match="predicts the quantiles"):
        outputs(25, 50, 75)


@pytest.mark.parametrize(
    "model",
    [
        xgboost.XGBRegressor(
            objective="reg:quantileerror",
            quantile_alpha=[0.25, 0.5, 0.75],
            n_estimators=2,
            n_jobs=1,
        ),
        make_pipeline(
            lightgbm.LGBMRegressor(objective="quantile", alpha=0.25, verbose=-1, n_jobs=1)
        ),
    ],
)
def test_pickles_of_other_levels_are_refused(tmp_path: Path, model: Any) -> None:
    """Instead of being served as Python under the family's levels."""
    case = case_of(
        model.fit(OWN[["items"]], OWN.price), tmp_path / "m.joblib", ["items"], "quantiles"
    )
    assert "predicts the quantiles 0.25" in refusal(case)


def import_remark(model: Any, folder: Path, fields: list[str]) -> str:
    """The remark with which a pickle is imported."""
    case = case_of(model, folder / "m.joblib", fields, "value")
    _, dataset, options = prepared(case, folder)
    return "; ".join(map(str, import_model_file(case.file, dataset, options).remarks))


def test_inputs_that_are_matched_by_position_are_listed(tmp_path: Path) -> None:
    """Another library may keep its names where Tondo does not look."""
    model = Ridge().fit(ROWS[["items", "price"]].to_numpy(), [1, 2])
    assert "in this order: form__items, form__price" in import_remark(
        model, tmp_path, ["items", "price"]
    )


def test_an_encoder_that_knows_none_of_the_texts_is_reported(tmp_path: Path) -> None:
    """It would ignore the whole column."""
    model = make_pipeline(OneHotEncoder(handle_unknown="ignore"), Ridge())
    model.fit(pd.DataFrame({"zone": ["zone 30", "zone 7"]}), [1, 2])
    assert "100% of the values in zone" in import_remark(model, tmp_path, ["zone"])
