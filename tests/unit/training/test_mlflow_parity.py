"""A model file that is taken out of an MLflow folder answers as MLflow does."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pandas as pd
import pytest
import xgboost
from sklearn.linear_model import LogisticRegression, Ridge
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import FunctionTransformer

from tests.support.training.generated_models import Case
from tests.support.training.import_cases import FAMILY, LATE, ONE_HOT, OWN, as_text, case_of
from tests.support.training.model_checks import in_a_batch, prepared, table_of
from tondo.features.errors import BadInput
from tondo.training import steps
from tondo.training.package.mlflow import MlflowSettings, pack_mlflow_model, unpack_model
from tondo.training.trainers.estimators.imported import load_in_process
from tondo.training.trainers.estimators.pickled import import_pickle_in_process, is_pickle
from tondo.training.trainers.native_import import import_native_model

pytestmark = [pytest.mark.thorough, pytest.mark.filterwarnings("ignore")]

ITEMS, ROWS = OWN[["items"]].astype(float), pd.DataFrame({"items": [1, 4, 8]})


def check_parity(folder: Path, flavour: str, model: Any, params: Any = None, **options: Any) -> str:
    """Saves and imports a model, compares its answers with MLflow's, and returns its framework."""
    import mlflow

    signature = mlflow.models.infer_signature(ITEMS, params=params)
    getattr(mlflow, flavour).save_model(
        model, folder / "saved", signature=signature, pip_requirements=[], **options
    )
    with unpack_model(pack_mlflow_model(folder / "saved", folder)) as (file, logged):
        case = Case([], ["items"], FAMILY.assign(y=FAMILY["items"] * 1.5), "value", file=file)
        context, dataset, how = prepared(case, folder)
        how = replace(how, logged=logged)
        if is_pickle(file):
            fitted = import_pickle_in_process(file, dataset, how)
        else:
            fitted = import_native_model(file, dataset, how, load=load_in_process)
    assert "stopped early" not in "; ".join(map(str, fitted.remarks))
    package = steps.assemble(context, dataset, fitted)
    expected = mlflow.pyfunc.load_model(folder / "saved").predict(ROWS.astype(float))
    answers = in_a_batch(package, table_of(ROWS, ["items"], "form__"))
    assert answers == pytest.approx(expected, abs=1e-5)
    return fitted.framework


@pytest.mark.parametrize("is_booster", [True, False])
@pytest.mark.parametrize(
    ("params", "framework"),
    [
        (None, "xgboost"),
        ({"iteration_range": [0, 0], "output_margin": False, "unknown": 1}, "xgboost"),
        ({"iteration_range": [0, 3]}, "xgboost"),
        ({"iteration_range": [2, 4]}, "python"),
        ({"output_margin": True}, "python"),
    ],
)
def test_xgboost_gets_the_parameters_of_the_signature(
    tmp_path: Path, is_booster: bool, params: Any, framework: str
) -> None:
    """It stopped early, which MLflow heeds for an estimator, but not for a Booster."""
    model = xgboost.XGBRegressor(objective="count:poisson", early_stopping_rounds=6, n_jobs=1)
    model.fit(ITEMS, OWN["items"], eval_set=[(ITEMS, 12 - ITEMS.clip(0, 12))], verbose=False)
    assert model.best_iteration < 2
    saved = model.get_booster() if is_booster else model
    assert check_parity(tmp_path, "xgboost", saved, params) == framework


def test_custom_code_gets_the_types_of_the_signature(tmp_path: Path) -> None:
    """The family has integers, but the model has learned the texts of doubles."""
    model = make_pipeline(FunctionTransformer(as_text), ONE_HOT, Ridge()).fit(ITEMS, OWN["items"])
    check_parity(tmp_path, "sklearn", model, serialization_format="cloudpickle")


def test_floats_do_not_stand_in_for_integers(tmp_path: Path) -> None:
    """The model has learned the texts of integers, and the family has floats."""
    prices = OWN[["items"]].set_axis(["price"], axis=1)
    model = make_pipeline(FunctionTransformer(as_text), ONE_HOT, Ridge()).fit(prices, OWN["items"])
    case = case_of(model, tmp_path / "m.joblib", ["price"], "value")
    case.rows["y"] = case.rows["price"] = FAMILY["items"].astype(float)
    _, dataset, options = prepared(case, tmp_path)
    options = replace(options, logged=MlflowSettings(("price",), {"price": "long"}))
    with pytest.raises(BadInput, match="signature declares price as integers"):
        import_pickle_in_process(case.file, dataset, options)


def test_predict_does_not_stand_in_for_another_method(tmp_path: Path) -> None:
    """The family wants a value, and would get classes where MLflow returns probabilities."""
    model = LogisticRegression().fit(ITEMS, LATE)
    with pytest.raises(BadInput, match="MLflow calls the model's predict_proba"):
        check_parity(tmp_path, "sklearn", model, pyfunc_predict_fn="predict_proba")
