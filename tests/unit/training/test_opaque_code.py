"""Code that the libraries did not write is served as it is, and never replaced by a table."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import cloudpickle
import pandas as pd
import pytest
import xgboost
from sklearn.compose import make_column_transformer
from sklearn.linear_model import LogisticRegression
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import FunctionTransformer, OneHotEncoder

from tests.support.training.import_cases import LATE, OWN, TREES, case_of, served
from tests.support.training.model_checks import prepared
from tondo.training.package.own_code.archive import read_metadata
from tondo.training.trainers.estimators.opaque import reuse_fallback_reason, trust_probes
from tondo.training.trainers.estimators.pickled import import_pickle_in_process

pytestmark = [pytest.mark.thorough, pytest.mark.filterwarnings("ignore")]

SYNONYMS = {"Ciudad de los Reyes": "lima"}
ROWS = pd.DataFrame({"city": ["lima", *SYNONYMS, "other"], "items": [1, 7777, 9]})


def canonical(rows: pd.DataFrame) -> pd.DataFrame:
    """Replaces a name that no training row has."""
    return rows.replace(SYNONYMS)


class SynonymEncoder(OneHotEncoder):
    """Does the same as a subclass."""

    def transform(self, rows: Any) -> Any:
        """Encodes the canonical names."""
        return super().transform(canonical(rows))


class Overruled(xgboost.XGBClassifier):
    """Has a rule for one number."""

    def predict_proba(self, rows: Any) -> Any:
        """Answers 0.5 for that number."""
        scores = super().predict_proba(rows)
        scores[(rows["items"] == 7777).to_numpy()] = 0.5
        return scores


def of_city(*steps: Any) -> Any:
    """A classifier that prepares the city with these steps."""
    columns = make_column_transformer((make_pipeline(*steps), ["city"]))
    return make_pipeline(columns, LogisticRegression()).fit(OWN[["city"]], LATE)


def with_function(function: Any) -> Any:
    """A classifier that calls a function before it encodes the city."""
    return of_city(FunctionTransformer(function), OneHotEncoder(handle_unknown="ignore"))


MODELS = {
    "function": lambda: with_function(canonical),
    "lambda": lambda: with_function(lambda rows: rows.replace(SYNONYMS)),
    "encoder": lambda: of_city(SynonymEncoder(handle_unknown="ignore")),
    "booster": lambda: Overruled(**TREES).fit(OWN[["items"]], LATE),
}


@pytest.mark.parametrize("kind", MODELS)
def test_custom_code_answers_for_values_that_no_probe_has(kind: str, tmp_path: Path) -> None:
    """The model's process gets the code with the pickle, as it cannot import this file."""
    model = MODELS[kind]()
    fields = list(model.feature_names_in_)
    case = case_of(cloudpickle.dumps(model), tmp_path / "m.pkl", fields)
    framework, scores = served(case, ROWS)
    assert scores == pytest.approx(model.predict_proba(ROWS[fields])[:, 1], abs=1e-6)
    assert framework == "python"


def test_a_rebuild_converts_as_the_earlier_release_did(tmp_path: Path) -> None:
    """Otherwise the version would get another digest."""
    case = case_of(with_function(canonical), tmp_path / "m.joblib", ["city"])
    _, dataset, options = prepared(case, tmp_path)
    with trust_probes(True):
        assert import_pickle_in_process(case.file, dataset, options).framework == "onnx"


def test_a_rebuild_stores_the_original_fallback_reason(tmp_path: Path) -> None:
    """The reason is part of the digest, so rewording it must not break rebuilds."""
    case = case_of(with_function(canonical), tmp_path / "m.joblib", ["city"])
    _, dataset, options = prepared(case, tmp_path)
    with reuse_fallback_reason("an earlier wording"):
        fitted = import_pickle_in_process(case.file, dataset, options)
    (tmp_path / "model.zip").write_bytes(fitted.model)
    assert read_metadata(tmp_path / "model.zip")["why"] == "an earlier wording"
