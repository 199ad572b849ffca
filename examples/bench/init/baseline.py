"""Scores LightGBM and a naive rule on a project's split.

The error is the log loss for two classes, and the RMSE for values.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from itertools import product
from pathlib import Path
from typing import Any

import lightgbm
import numpy as np
import pandas as pd

from tondo.examples.bench.init.history import LABEL, Frame
from tondo.examples.bench.init.tasks import PART, Examples

_PARAMETERS = {
    "learning_rate": 0.05,
    "feature_fraction": 0.7,
    "bagging_fraction": 0.8,
    "bagging_freq": 1,
    "num_threads": 1,
    "seed": 0,
    "verbose": -1,
}
_LEAF_COUNTS = (6, 31)
_MAXIMUM_CATEGORIES = 300


def compute_error(labels: Any, predictions: Any, is_binary: bool) -> float:
    """Returns the log loss of probabilities, or the RMSE of values."""
    if is_binary:
        likelihoods = np.where(labels == 1, predictions, 1 - predictions)
        return float(-np.log(np.clip(likelihoods, 1e-15, 1)).mean())
    return float(np.sqrt(np.mean((labels - predictions) ** 2)))


def naive_error(examples: Examples, rule: str, is_binary: bool) -> float:
    """Scores a single feature as the prediction, or the mean label if that is better.

    For two classes, the prediction is the rate in the feature's decile before the test.
    """
    labels, is_test = examples.rows[LABEL], examples.rows[PART] == "test"
    mean = labels[~is_test].mean()
    values = examples.features[rule] if rule else pd.Series(mean, labels.index)
    if is_binary:
        edges = np.unique(values[~is_test].quantile(np.arange(1, 10) / 10))
        deciles = pd.Series(np.searchsorted(edges, values), labels.index).where(values.notna(), -1)
        groups = labels[~is_test].groupby(deciles)
        values = deciles.map((groups.sum() + 10 * mean) / (groups.count() + 10))
    rules = (values[is_test].fillna(mean), mean)
    return min(compute_error(labels[is_test], predictions, is_binary) for predictions in rules)


def lightgbm_error(examples: Examples, rule: str, is_binary: bool, cache: Path) -> float:
    """Scores LightGBM on the test rows. The result is cached by the split, features and code."""
    inputs = pd.concat([examples.features, examples.rows[[LABEL, PART]]], axis=1)
    digest = hashlib.sha256(Path(__file__).read_bytes() + f"{rule}{lightgbm.__version__}".encode())
    digest.update(np.sort(pd.util.hash_pandas_object(inputs, index=False)).tobytes())
    path = cache / "baselines" / digest.hexdigest()
    if not path.exists():
        error = _train_and_test(examples, rule, is_binary)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(repr(error))
    return float(path.read_text())


def _train_and_test(examples: Examples, rule: str, is_binary: bool) -> float:
    """Chooses tree size, offset and rounds on the validation rows, then refits with those rows."""
    labels = examples.rows[LABEL]
    train, validate, test = (examples.rows[PART] == part for part in ("train", "validate", "test"))
    features = _encode(examples.features, ~test)

    def dataset(mask: Any, offset: Any) -> Any:
        return lightgbm.Dataset(features[mask], (labels - offset)[mask])

    offsets = [pd.Series(0.0, labels.index)]
    if not is_binary:
        offsets += _offsets(examples.features, rule, labels[train].mean())
    trials = []
    for leaves, offset in product(_LEAF_COUNTS, offsets):
        objective = "binary" if is_binary else "regression"
        parameters = _PARAMETERS | {"objective": objective, "num_leaves": leaves}
        model = lightgbm.train(
            parameters,
            dataset(train, offset),
            1000,
            valid_sets=[dataset(validate, offset)],
            callbacks=[lightgbm.early_stopping(50, verbose=False)],
        )
        (loss,) = model.best_score["valid_0"].values()
        trials.append((loss, parameters, model.best_iteration, offset))
    _, parameters, rounds, offset = min(trials, key=lambda trial: trial[0])
    model = lightgbm.train(parameters, dataset(~test, offset), rounds)
    return compute_error(labels[test], model.predict(features[test]) + offset[test], is_binary)


def _offsets(features: Frame, rule: str, default: float) -> Iterator[Any]:
    """Yields predictions whose residuals the model may learn, since trees cannot extrapolate."""
    for name in dict.fromkeys([rule, "last", "seasonal_shifted"]):
        if name in features:
            yield features[name].fillna(features.get("last", default)).fillna(default)


def _encode(features: Frame, is_known: Any) -> Frame:
    """Turns the most frequent strings into categories, and numbers the columns."""
    columns = {}
    for number, (_, values) in enumerate(features.items()):
        if pd.api.types.is_numeric_dtype(values):
            columns[f"f{number}"] = values.astype(float)
        else:
            frequent = values[is_known].value_counts().index[:_MAXIMUM_CATEGORIES]
            columns[f"f{number}"] = pd.Categorical(values.where(values.isin(frequent)), frequent)
    return pd.DataFrame(columns, index=features.index)
