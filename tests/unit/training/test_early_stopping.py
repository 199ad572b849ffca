"""An imported XGBoost model predicts what its own library does, early stopping included."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest
import xgboost

from tests.support.training.learnable_flights import flights_frame, flights_plan
from tondo.features import col
from tondo.features.errors import DamagedData
from tondo.training.package import (
    PackageContent,
    compile_table,
    matrix_columns,
    write_package,
)
from tondo.training.package.answer import Answer
from tondo.training.package.intake import ImportSpec, ingest_model_file, verify_model_file
from tondo.training.package.samples import PREDICTION_COLUMN, to_serving_rows

PLAN, FRAME = flights_plan(), flights_frame(900, seed=4)
COLUMNS = matrix_columns(PLAN, {"mean": col("carrier_delay__mean_3h"), "far": col("leg__distance")})
MATRIX = compile_table(PLAN, COLUMNS)(FRAME)
LABEL = FRAME["__label"].to_numpy()


def fitted(patience: int | None, **parameters: object) -> xgboost.XGBModel:
    """An estimator of the library itself; with ``patience`` it stops long before its last round."""
    kind = xgboost.XGBRegressor if "objective" in parameters else xgboost.XGBClassifier
    model = kind(n_estimators=40, learning_rate=0.9, early_stopping_rounds=patience, **parameters)
    return model.fit(MATRIX[:600], LABEL[:600], eval_set=[(MATRIX[600:], LABEL[600:])], verbose=0)


def own_scores(model: xgboost.XGBModel) -> np.ndarray[tuple[int], np.dtype[np.float64]]:
    """What the library predicts: for a classifier, the chance of the second class."""
    is_classifier = isinstance(model, xgboost.XGBClassifier)
    return model.predict_proba(MATRIX)[:, 1] if is_classifier else model.predict(MATRIX)


@pytest.mark.parametrize(
    ("patience", "parameters"),
    [
        (3, {}),
        (None, {}),
        (3, {"objective": "reg:squarederror"}),
        (None, {"objective": "reg:squarederror"}),
        (3, {"objective": "count:poisson"}),
        (3, {"booster": "dart", "rate_drop": 0.2}),
        (3, {"num_parallel_tree": 3, "subsample": 0.5}),
    ],
)
def test_an_imported_model_scores_as_its_library(
    tmp_path: Path, patience: int | None, parameters: dict[str, object]
) -> None:
    """For every objective and booster: as a table, row by row, and in the package's samples."""
    theirs = fitted(patience, **parameters)
    theirs.save_model(tmp_path / "theirs.json")
    objective = str(parameters.get("objective", "binary:logistic"))
    content = PackageContent(
        family="flights.arrival_delay",
        plan=PLAN,
        columns=COLUMNS,
        model=verify_model_file(tmp_path / "theirs.json", ImportSpec(len(COLUMNS))),
        objective=objective,
        answer=Answer("probability" if objective == "binary:logistic" else "value"),
        samples=FRAME,
        reference={},
        score_rows=MATRIX,
        primary_metric="auc",
    )
    package = write_package(tmp_path / "package", content)
    runtime = package.open_runtime()
    by_table = runtime.predict(package.prepare_table(FRAME))
    by_row = runtime.predict(package.prepare(to_serving_rows(PLAN, FRAME)))
    for found in (by_table, by_row, package.samples().column(PREDICTION_COLUMN).to_numpy()):
        np.testing.assert_allclose(found, own_scores(theirs), rtol=1e-5, atol=1e-6)


def test_a_best_round_that_does_not_exist_is_refused(tmp_path: Path) -> None:
    """A file that names a best round beyond its last one is damaged."""
    booster = fitted(None).get_booster()
    booster.set_attr(best_iteration="40")
    booster.save_model(tmp_path / "odd.json")
    with pytest.raises(DamagedData, match="out of range"):
        ingest_model_file(tmp_path / "odd.json", ImportSpec(len(COLUMNS)))
