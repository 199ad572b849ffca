"""An imported model gets the column that it names, and no conversion changes a value."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import onnx
import onnxruntime
import pandas as pd
import pytest
import xgboost

from tests.support.features.online_world import Store
from tests.support.training.generated_models import ELEMENT_TYPES, Case, weighted_sum
from tests.support.training.import_cases import OWN, case_of, refusal, served
from tests.support.training.model_checks import imported, in_a_batch, over_http, table_of
from tondo.features import col
from tondo.features.errors import BadInput
from tondo.features.system.clock import SystemClock
from tondo.serving.inference.scores import _check_conversions
from tondo.serving.inputs.tensors import Tensor
from tondo.serving.models.desired import DesiredModel
from tondo.serving.models.loader import ReplicaLoader
from tondo.training.package import MatrixColumn
from tondo.training.package.conversions import Conversion
from tondo.training.package.file_columns import match_columns


def identity(folder: Path, name: str, dtype: str, *fields: str) -> Case:
    """An ONNX model that returns its only input, for a family with these fields."""
    model = onnx.load_model_from_string(weighted_sum({name: dtype}))
    if dtype == "int64":  # minus an integer, so that every digit matters
        model.graph.initializer.append(onnx.numpy_helper.from_array(np.array(2**24), "offset"))
        model.graph.node[0].input[0] = "difference"
        model.graph.node.insert(0, onnx.helper.make_node("Sub", [name, "offset"], ["difference"]))
    return case_of(model.SerializeToString(), folder / "m.onnx", list(fields or [name]), "value")


@pytest.mark.parametrize(
    ("name", "fields"),
    [
        ("items", "price items"),
        ("form__items", "items price"),
        ("X", "items"),
        ("input.1", "items"),
    ],
)
def test_a_single_input_is_matched_by_name(tmp_path: Path, name: str, fields: str) -> None:
    """A generic name is matched by position."""
    case = identity(tmp_path, name, "float32", *fields.split())
    assert served(case, pd.DataFrame({"price": [0.5], "items": [7]}))[1] == [7]


def test_a_single_input_of_another_name_needs_a_single_column(tmp_path: Path) -> None:
    """With more, nothing says which one it reads."""
    case = identity(tmp_path, "cost", "float32", "price")
    assert served(case, pd.DataFrame({"price": [0.5]}))[1] == [0.5]
    assert "columns=" in refusal(identity(tmp_path, "cost", "float32", "price", "items"))


@pytest.mark.parametrize("dtype", ["int32", "int64", "uint32", "uint64"])
def test_integers_that_the_model_rounds_itself_are_accepted(tmp_path: Path, dtype: str) -> None:
    """Up to the largest of the type, which must not overflow."""
    case = case_of(weighted_sum({"stamp": dtype}), tmp_path / "m.onnx", ["stamp"], "value")
    values = [np.iinfo(dtype).min, 2**24 + 1, 1_700_000_001, min(np.iinfo(dtype).max, 2**63 - 1)]
    feed = {"stamp": np.array(values, dtype)[:, None]}
    (expected,) = onnxruntime.InferenceSession(case.file).run(None, feed)
    assert served(case, pd.DataFrame({"stamp": values}))[1] == pytest.approx(expected.ravel())


def test_a_sanitized_name_of_two_columns_is_refused() -> None:
    """Instead of standing for the first."""
    columns = [MatrixColumn(name, col("x") + 1) for name in ("age<30", "age>30")]
    with pytest.raises(BadInput, match="lacks age_30"):
        match_columns(["age_30"], columns)


@pytest.mark.parametrize("dtype", [each for each in ELEMENT_TYPES if "float" not in each])
@pytest.mark.parametrize("via", ["float32", "float64"])
def test_exactly_the_values_that_numpy_changes_are_refused(dtype: str, via: str) -> None:
    """Around the limits of every type."""
    conversion = Conversion(col("x"), dtype, via)
    limits = [
        2**bits + step for bits in (0, 7, 8, 15, 16, 24, 31, 32, 53, 62) for step in (-1, 0, 1)
    ]
    for value in (0.5, 3.0, np.inf, *limits, *(-limit for limit in limits)):
        with np.errstate(all="ignore"):
            is_kept = np.array(value).astype(via).astype(dtype).item() == value
        if is_kept:
            conversion.check("x", [value])
        else:
            with pytest.raises(BadInput):
                conversion.check("x", [value])


@pytest.mark.parametrize(
    ("name", "dtype", "fill", "words"),
    [
        ("price", "int64", "", "reads it as int64"),
        ("store", "uint8", "", "has -2"),
        ("items", "uint8", "-1", "--fill -1 is not valid"),
    ],
)
def test_the_import_refuses_values_that_would_change(
    tmp_path: Path, name: str, dtype: str, fill: str, words: str
) -> None:
    """In the family's rows, or in an option."""
    assert words in refusal(replace(identity(tmp_path, name, dtype), options={"fill": fill}))


@pytest.mark.parametrize(
    ("dtype", "value"), [("uint8", 300), ("int64", 2**53 + 1), ("float16", 70_000)]
)
def test_predictions_refuse_values_that_would_change(
    tmp_path: Path, dtype: str, value: Any
) -> None:
    """In batches, requests and tensors. Other values get ONNX Runtime's answer."""
    case = identity(tmp_path, "items", dtype)
    package, session = imported(case, tmp_path), onnxruntime.InferenceSession(case.file)
    (expected,) = session.run(None, {"items": np.array([[255]], dtype)})
    assert over_http(package, [{"items": 255}]) == [expected.item()] * 2
    with pytest.raises(BadInput, match=f"items has {value}"):
        in_a_batch(package, table_of(pd.DataFrame({"items": [1, value]}), ["items"], "form__"))
    with pytest.raises(
        AssertionError, match=f"items has {value}"
    ):  # the body of the error response
        over_http(package, [{"items": value}])
    loader = ReplicaLoader(Store(), Store(), SystemClock(), cache_us=0, shared_us=0)
    model = loader.model(DesiredModel("m", 1, str(package.path), package.digest))
    for name in ("features", "form__items"):
        with pytest.raises(BadInput, match=f"items has {value}"):
            _check_conversions({name: Tensor(name, "INT64", np.array([[value]]))}, model)


def test_a_word_does_not_become_a_missing_number(tmp_path: Path) -> None:
    """The family has codes as text, and the model reads them as numbers."""
    model = xgboost.XGBRegressor(n_estimators=2, n_jobs=1).fit(OWN[["zone"]].astype(int), OWN.price)
    package = imported(case_of(model, tmp_path / "m.ubj", ["zone"], "value"), tmp_path)
    expected = model.predict(pd.DataFrame({"zone": [30, np.nan]}))
    assert over_http(package, [{"zone": "30"}, {"zone": ""}])[:2] == pytest.approx(expected)
    with pytest.raises(BadInput, match="'30b', but the model reads a number"):
        package.prepare([("30b",)])
