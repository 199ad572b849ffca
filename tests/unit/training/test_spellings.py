"""An opaque model that ignores or rejects the family's values is refused or gets a warning."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import lightgbm
import numpy as np
import pandas as pd
import pyarrow as pa
import pytest
from sklearn.feature_extraction import DictVectorizer
from sklearn.linear_model import Ridge
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import FunctionTransformer

from tests.support.training.answer_remarks import package_of
from tests.support.training.generated_models import TYPES
from tests.support.training.import_cases import case_of
from tests.support.training.model_checks import prepared
from tondo.app.catalog.specs import MonitorSpec
from tondo.app.monitoring.quality.service.drift import compare_rows
from tondo.features import col, when
from tondo.features.errors import BadInput
from tondo.training.dataset import make_dataset
from tondo.training.trainers.estimators.imported import import_estimator

pytestmark = [pytest.mark.thorough, pytest.mark.filterwarnings("ignore")]
FLAG = next(name for name, kind in TYPES.items() if kind in (bool, "bool"))


@pytest.mark.parametrize(
    ("name", "values", "fitted_on"),
    [
        (FLAG, [True, False], ["True", "False"]),
        (FLAG, [True, False], ["1", "0"]),
        ("items", [0, 1], ["false", "true"]),
        ("items", [3, 10], ["3", "10"]),
        ("items", [3, 10], ["3.0", "10.0"]),
        ("items", [3, 10, 101], ["03", "10", "101"]),
        ("zone", ["01", "10", "11"], ["1", "10", "11"]),
        ("zone", ["01", "02"], [1, 2]),
        ("zone", ["true", "false"], [True, False]),
        ("zone", ["North", "south"], ["north", "south"]),
        ("zone", ["North", "South"], None),
    ],
)
def test_the_printed_columns_give_the_answers_of_the_library(
    tmp_path: Path, name: str, values: list[Any], fitted_on: list[Any] | None
) -> None:
    """The import then succeeds. If no spelling helps, the column is named."""
    records = FunctionTransformer(pd.DataFrame.to_dict, kw_args={"orient": "records"})
    model = make_pipeline(records, DictVectorizer(), Ridge())
    model.fit(pd.DataFrame({name: fitted_on or ["a", "b"]}), np.arange(len(values)) ** 2)
    case = case_of(b"", tmp_path / "m.pkl", [name], "value")
    case.rows[name] = np.resize(values, len(case.rows))
    context, dataset, options = prepared(case, tmp_path)
    if fitted_on is None:
        assert f"reads {name}, but no tested value" in "; ".join(
            map(str, import_estimator(model, dataset, options).remarks)
        )
        return
    with pytest.raises(BadInput, match="a different format") as refused:
        import_estimator(model, dataset, options)
    columns = eval(refused.value.hint.split("columns=")[1], {"col": col, "when": when})
    dataset = make_dataset(replace(context.model, columns=columns), context.frame)
    fitted = import_estimator(model, dataset, options)
    assert "spell" not in "; ".join(map(str, fitted.remarks))
    assert "formatted" not in "; ".join(map(str, fitted.remarks))
    rows = [fitted_on[values.index(v)] for v in dataset.validate.table[f"form__{name}"].to_pylist()]
    assert fitted.expected == pytest.approx(model.predict(pd.DataFrame({name: rows})))


def test_the_labels_of_bins_are_not_matched_with_a_flag(tmp_path: Path) -> None:
    """LightGBM does not record which input had them."""
    case = case_of(b"", tmp_path / "m.pkl", ["price", FLAG], "value")
    case.rows["price"] = prices = np.random.default_rng(0).random(len(case.rows))
    rows = pd.DataFrame({"price": pd.cut(prices, 4, labels=range(4)), FLAG: prices % 0.1 > 0.05})
    model = lightgbm.LGBMRegressor(verbose=-1, n_estimators=5, n_jobs=1).fit(rows, prices)
    _, dataset, options = prepared(case, tmp_path)
    assert "price are not among the model's categories" in "; ".join(
        map(str, import_estimator(model, dataset, options).remarks)
    )


def test_drift_is_reported_although_the_model_fails(tmp_path: Path) -> None:
    """The report names the column that makes it fail."""
    name = "leg__evening"
    package = package_of(tmp_path, f"rows.{name}.astype(int)")
    rows = package.samples()
    gaps = pa.array([*rows[name].to_pylist()[1:], None])
    rows = rows.set_column(rows.column_names.index(name), name, gaps)
    report = compare_rows(package, rows, MonitorSpec(family="p.m"))
    assert f"a missing value in {name}" in report.score_failure
    assert name in {each.feature for each in report.features}
