"""People's scikit-learn pipelines answer as in their own library, however they are served."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import joblib
import numpy as np
import pyarrow as pa
import pytest
from lightgbm import LGBMClassifier
from sklearn import decomposition, ensemble, linear_model, preprocessing
from sklearn.calibration import CalibratedClassifierCV
from sklearn.compose import make_column_selector, make_column_transformer
from sklearn.feature_extraction.text import TfidfVectorizer
from sklearn.impute import KNNImputer, SimpleImputer
from sklearn.naive_bayes import GaussianNB
from sklearn.neural_network import MLPClassifier
from sklearn.pipeline import make_pipeline
from xgboost import XGBClassifier

from tests.support.training.learnable_flights import (
    flights_frame,
)
from tests.support.training.pipelines import DEST, DISTANCE, LATE, MANY, NUMBERS, packaged
from tests.support.training.pipelines import dataset as dataset
from tondo.training import fit_sklearn
from tondo.training.dataset import Dataset
from tondo.training.package import Package
from tondo.training.package.own_code.values import build_model_frame
from tondo.training.trainers.estimators.pickled import import_pickle


def words(**options: Any) -> Any:
    """The usual encoder of texts."""
    return preprocessing.OneHotEncoder(handle_unknown="ignore", **options)


def pipeline(model: Any, numbers: Any = None, texts: Any = None) -> Any:
    """Numbers and texts, each prepared in its way, for a model."""
    numbers = numbers or make_pipeline(SimpleImputer(), preprocessing.StandardScaler())
    columns = make_column_transformer((numbers, NUMBERS), (texts or words(), [DEST]))
    return make_pipeline(columns, model)


def logistic() -> Any:
    """The usual classifier."""
    return linear_model.LogisticRegression()


def trees(kind: Any, **options: Any) -> Any:
    """A small model of trees."""
    return kind(n_estimators=10, random_state=0, **options)


BOOSTING = ensemble.HistGradientBoostingClassifier(max_iter=20)
IMPUTED = make_pipeline(SimpleImputer(strategy="most_frequent"), words())
CONSTANT = make_pipeline(SimpleImputer(strategy="constant", fill_value="?"), words())
ORDINAL = preprocessing.OrdinalEncoder(handle_unknown="use_encoded_value", unknown_value=-1)
SELECTED = make_column_transformer(
    (SimpleImputer(), make_column_selector(dtype_include="number")),
    (words(), make_column_selector(dtype_exclude="number")),
)
AS_ONNX = {
    "logistic": pipeline(logistic()),
    "imputed texts": pipeline(logistic(), texts=IMPUTED),
    "a constant for missing texts": pipeline(logistic(), texts=CONSTANT),
    "dense": pipeline(logistic(), texts=words(sparse_output=False)),
    "ordinal": pipeline(trees(ensemble.RandomForestClassifier), texts=ORDINAL),
    "rare texts": pipeline(logistic(), texts=words(min_frequency=0.4)),
    "target encoder": pipeline(logistic(), texts=preprocessing.TargetEncoder()),
    "chosen by type": make_pipeline(SELECTED, logistic()),
    "min and max": pipeline(
        logistic(), make_pipeline(SimpleImputer(), preprocessing.MinMaxScaler())
    ),
    "robust": pipeline(logistic(), make_pipeline(SimpleImputer(), preprocessing.RobustScaler())),
    "quantiles": pipeline(
        logistic(),
        make_pipeline(SimpleImputer(), preprocessing.QuantileTransformer(n_quantiles=100)),
    ),
    "components": pipeline(make_pipeline(decomposition.PCA(3), logistic())),
    "forest": pipeline(trees(ensemble.RandomForestClassifier)),
    "extra trees": pipeline(trees(ensemble.ExtraTreesClassifier)),
    "gradient boosting": pipeline(trees(ensemble.GradientBoostingClassifier)),
    "histogram boosting": pipeline(BOOSTING, "passthrough", words(sparse_output=False)),
    "xgboost": pipeline(trees(XGBClassifier), texts=words(sparse_output=False)),
    "lightgbm": pipeline(trees(LGBMClassifier, verbose=-1)),
    "calibrated": pipeline(CalibratedClassifierCV(logistic(), cv=2)),
    "bayes": pipeline(GaussianNB(), texts=words(sparse_output=False)),
    "network": pipeline(MLPClassifier((4,), max_iter=50, random_state=0)),
    "stacked": pipeline(
        ensemble.StackingClassifier(
            [("a", logistic()), ("b", trees(ensemble.ExtraTreesClassifier))]
        )
    ),
    "normalized": pipeline(
        linear_model.LogisticRegression(max_iter=500),
        make_pipeline(SimpleImputer(), preprocessing.Normalizer()),
    ),
    "voting": pipeline(
        ensemble.VotingClassifier(
            [("a", logistic()), ("b", trees(ensemble.ExtraTreesClassifier))], voting="soft"
        )
    ),
    "polynomials": pipeline(
        logistic(),
        make_pipeline(
            SimpleImputer(), preprocessing.StandardScaler(), preprocessing.PolynomialFeatures()
        ),
    ),
}
WITH_SKLEARN = {
    "words of texts": pipeline(
        logistic(),
        texts=make_pipeline(
            SimpleImputer(strategy="constant", fill_value=""),
            preprocessing.FunctionTransformer(np.ravel),
            TfidfVectorizer(),
        ),
    ),
    "bins": pipeline(
        logistic(),
        make_pipeline(SimpleImputer(), preprocessing.KBinsDiscretizer(3, strategy="uniform")),
    ),
    "power": pipeline(logistic(), make_pipeline(SimpleImputer(), preprocessing.PowerTransformer())),
    "a function": pipeline(
        logistic(), make_pipeline(SimpleImputer(), preprocessing.FunctionTransformer(np.cbrt))
    ),
    "neighbours": pipeline(logistic(), KNNImputer()),
}
"""Those that ONNX cannot stand for."""


@pytest.fixture(scope="module")
def many() -> pa.Table:
    """Other rows, some of them with missing or unseen values."""
    rows = flights_frame(MANY, seed=1)
    texts = np.array(rows[DEST].to_pylist(), object)
    texts[::7], texts[::11] = None, "a place that is new"
    place = rows.column_names.index(DEST)
    return rows.set_column(place, DEST, pa.array(texts.tolist(), pa.string()))


def check_equal(package: Package, estimator: Any, dataset: Dataset, rows: pa.Table) -> None:
    """Raises an error unless both answer the same."""
    expected = estimator.predict_proba(build_model_frame(dataset.plan, dataset.inputs, rows))[:, 1]
    scores = package.open_runtime().predict(package.prepare_table(rows))
    np.testing.assert_allclose(scores, expected, atol=1e-4)


@pytest.mark.filterwarnings("ignore::sklearn.exceptions.ConvergenceWarning")
@pytest.mark.parametrize(
    "name", [*AS_ONNX, *(pytest.param(name, marks=pytest.mark.thorough) for name in WITH_SKLEARN)]
)
@pytest.mark.thorough
def test_a_pipeline_answers_as_in_its_own_library(
    dataset: Dataset, many: pa.Table, tmp_path: Path, name: str
) -> None:
    """With missing and unseen values; whatever ONNX can stand for, it serves."""
    estimator = {**AS_ONNX, **WITH_SKLEARN}[name]
    package = packaged(tmp_path, dataset, fit_sklearn(estimator, dataset))
    assert package.manifest.framework == ("onnx" if name in AS_ONNX else "python")
    check_equal(package, estimator, dataset, many)


@pytest.mark.parametrize("columns", [NUMBERS, slice(0, 4)], ids=["by name", "by place"])
def test_missing_numbers_are_filled_with_medians_only_where_needed(
    dataset: Dataset, many: pa.Table, tmp_path: Path, columns: Any
) -> None:
    """A pipeline without an imputer can learn from whole rows, but requests lack some numbers."""
    whole = np.isfinite(dataset.train.matrix[:, :4]).all(1)
    numbers = dataset.frame("train")[NUMBERS][whole]
    part = dataset.train
    train = replace(
        part, table=part.table.filter(pa.array(whole)), matrix=part.matrix[whole],
        label=part.label[whole],
    )  # fmt: skip
    dataset = replace(dataset, train=train)
    estimator = make_pipeline(
        make_column_transformer((preprocessing.StandardScaler(), columns)), logistic()
    )
    fitted = fit_sklearn(estimator, dataset)
    assert LATE in "; ".join(map(str, fitted.remarks))
    package = packaged(tmp_path, dataset, fitted)
    scores = package.open_runtime().predict(package.prepare_table(many))
    rows = build_model_frame(dataset.plan, dataset.inputs, many)[NUMBERS].fillna(numbers.median())
    read = rows if columns is NUMBERS else np.pad(rows.to_numpy(), ((0, 0), (0, 1)))
    np.testing.assert_allclose(scores, estimator.predict_proba(read)[:, 1], atol=1e-4)


@pytest.mark.thorough
def test_a_given_pipeline_without_an_imputer_gets_medians_too(
    dataset: Dataset, many: pa.Table, tmp_path: Path
) -> None:
    """It reads fewer columns than the model has."""
    rows = dataset.frame("train")[[DISTANCE, LATE]].dropna()
    columns = make_column_transformer((preprocessing.StandardScaler(), [LATE]))
    estimator = make_pipeline(columns, logistic()).fit(rows, rows[DISTANCE] > 900)
    joblib.dump(estimator, tmp_path / "given.pkl")
    fitted = import_pickle(tmp_path / "given.pkl", dataset)
    assert (fitted.framework, LATE in "; ".join(map(str, fitted.remarks))) == ("onnx", True)
    package = packaged(tmp_path, dataset, fitted)
    assert np.isfinite(package.open_runtime().predict(package.prepare_table(many))).all()
