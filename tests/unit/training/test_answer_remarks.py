"""Tondo says where it assumes, sorts or converts something for a model from elsewhere."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from sklearn.ensemble import GradientBoostingRegressor

from tests.support.training.answer_remarks import LEVELS, VALUE, package_of
from tests.support.training.import_cases import OWN, case_of
from tests.support.training.model_checks import prepared
from tondo.features.errors import DamagedData
from tondo.training import steps
from tondo.training.checks.declared_types import declared_type_remarks
from tondo.training.checks.output_remarks import quantile_crossing_remarks, unnamed_result_remarks
from tondo.training.evaluation_page.answers import output_sections
from tondo.training.package.answer import Answer
from tondo.training.package.mlflow import pack_mlflow_model
from tondo.training.package.validation import compare_samples
from tondo.training.scoring.metrics import Outcomes
from tondo.training.trainers.estimators.pickled import import_pickle_in_process


@pytest.mark.thorough
@pytest.mark.parametrize("is_converted", [False, True])
def test_code_that_needs_declared_types_gets_a_warning(tmp_path: Path, is_converted: bool) -> None:
    """The conversions in the hint end it, and arithmetic causes none."""
    flag, count = "rows.leg__evening", "rows.carrier_delay__flights_3h"
    arithmetic = f"{flag} * 2 + {count} / 3"
    if is_converted:
        flag, count = f"{flag}.eq(1)", f"{count}.astype('Int64')"
    result = f"{flag}.map({{True: 9}}).fillna(0) + {count}.astype(str).str.len() + {arithmetic}"
    package = package_of(tmp_path, result)
    remarks = declared_type_remarks(package, package.prepare_table(package.samples()))
    expected = [] if is_converted else ["leg__evening", "carrier_delay__flights_3h"]
    assert [str(remark).split()[2] for remark in remarks] == expected


@pytest.mark.thorough
def test_code_can_ask_for_its_declared_types(tmp_path):
    types = "(rows.leg__evening.dtype.name, rows.carrier_delay__flights_3h.dtype.name)"
    result = f"[float({types} == ('boolean', 'Int64'))] * len(rows)"
    package = package_of(tmp_path, result, declared_types=True)
    rows = package.prepare_table(package.samples())
    assert {*package.open_runtime().predict(rows)} == {1}
    assert not [*declared_type_remarks(package, rows)]
    assert package.manifest.data()["format"] == 8  # earlier releases would misread the integers


@pytest.mark.thorough
def test_unnamed_quantiles_that_cross_or_are_missing(tmp_path: Path) -> None:
    """The package is valid, and the remarks count what is sorted."""
    result = "rows[['carrier_delay__mean_3h', 'carrier_delay__flights_3h']].to_numpy()"
    package = package_of(tmp_path, result, LEVELS)
    assert compare_samples(package.path, package.digest).largest_difference == 0
    rows = package.prepare_table(package.samples())
    frame = package.samples().to_pandas()
    low, high = frame.carrier_delay__mean_3h, frame.carrier_delay__flights_3h
    with closing(package.open_runtime()) as runtime:
        assert np.isnan(runtime.predict(rows)).all(axis=1).sum() == low.isna().sum() > 0
        assert f" {(low > high).sum()} of " in str(
            next(quantile_crossing_remarks(runtime, LEVELS, rows))
        )
        assert "assumed to be 0.1, 0.9" in str(next(unnamed_result_remarks(package, runtime)))


@pytest.mark.parametrize("loss", ["quantile", "squared_error"])
def test_a_single_quantile_is_imported(tmp_path: Path, loss: str) -> None:
    """With a remark if the model does not record the level."""
    model = GradientBoostingRegressor(loss=loss, alpha=0.9, n_estimators=3)
    model.fit(OWN[["items"]], OWN["items"])
    case = case_of(model, tmp_path / "model.joblib", ["items"], "value")
    context, dataset, options = prepared(case, tmp_path)
    dataset = replace(dataset, answer=Answer("quantiles", ("0.9",)))
    fitted = import_pickle_in_process(case.file, dataset, options)
    assert ("assumed to be 0.9" in "; ".join(map(str, fitted.remarks))) == (loss != "quantile")
    assert steps.assemble(context, dataset, fitted).manifest.answer == dataset.answer


def test_charts_leave_out_rows_without_an_answer() -> None:
    """Both NaN and infinity."""
    rows = Outcomes(np.zeros(4), np.array([1, np.nan, 3, np.inf]), None)
    assert output_sections(rows, VALUE)["errors"][0]["mean"] == 2


@pytest.mark.parametrize(
    "flavours",
    [
        "[1]",
        "{1: {}}",
        "{}",
        "python_function",
        "{sklearn: {}}",
        "{python_function: {}}\nsignature: 3",
    ],
)
def test_a_malformed_mlmodel_is_refused(tmp_path: Path, flavours: str) -> None:
    """With a hint."""
    (tmp_path / "MLmodel").write_text(f"flavors: {flavours}")
    with pytest.raises(DamagedData, match="cannot be read") as refused:
        pack_mlflow_model(tmp_path, tmp_path)
    assert refused.value.hint
