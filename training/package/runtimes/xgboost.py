"""The native XGBoost runtime, used for parity checks and for trees that cannot be flattened."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from pathlib import Path

import numpy as np
import orjson
import xgboost

from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.runtimes.port import Runtime
from tondo.training.package.runtimes.xgboost_trees import OBJECTIVE_TRANSFORMS
from tondo.training.package.structure.ubjson import read_ubjson
from tondo.training.package.xgboost_files import select_classes, tree_section

_LEVELS_PATTERN = re.compile(
    rb"quantile_alpha.{1,16}?[\[(]([\d.eE+\-, ]+,[\d.eE+\-, ]+)[\])]", re.DOTALL
)
"""Finds a list of several quantile levels in JSON or UBJSON, without parsing all the trees."""


class XGBoostRuntime(Runtime):
    """Runs an XGBoost model on a single thread.

    Verify the digest first, because XGBoost's parser can crash on a damaged file.
    """

    def __init__(self, content: bytes) -> None:
        self._booster = _parse_booster(content, nthread=1)
        self._booster.set_param({"nthread": 1})
        objective = orjson.loads(self._booster.save_config())["learner"]["objective"]["name"]
        # XGBoost would sort a row's quantiles, which the answer does for every runtime.
        self._type = "margin" if objective == "reg:quantileerror" else "value"

    def predict(self, matrix: Matrix) -> Floats:
        scores = self._booster.inplace_predict(
            matrix, missing=np.nan, validate_features=False, predict_type=self._type
        )
        return np.asarray(scores, dtype=np.float64)


def open_booster(path: Path, **parameters: int) -> xgboost.Booster:
    """Loads a model, also one from an earlier XGBoost whose quantile levels are not ascending."""
    return _parse_booster(path.read_bytes(), **parameters)


def _parse_booster(content: bytes, **parameters: int) -> xgboost.Booster:
    if match := _LEVELS_PATTERN.search(content):
        levels = match[1].decode()
        # The length stays the same, which UBJSON needs. Only further training reads the levels.
        ascending = ",".join(sorted(levels.split(","), key=float))
        content = content[: match.start(1) - 1] + f"[{ascending}]".encode() + content[match.end() :]
    return xgboost.Booster(parameters, model_file=bytearray(content))


def convert_booster(
    source: Path, target: Path, classes: Sequence[int] = (), rounds: int | None = None
) -> None:
    """Converts an XGBoost model file to UBJSON without feature or category names.

    The new model returns ``classes`` in the given order; by default, all classes or the positive
    class. ``multi:softmax`` becomes ``multi:softprob``. The first ``rounds`` are retained, or all
    if it is 0. By default, an early-stopped model is truncated at its best round, as XGBoost's
    estimators do.
    """
    booster = open_booster(source)
    booster.feature_names = booster.feature_types = None
    if orjson.loads(booster.save_config())["learner"]["objective"]["name"] == "multi:softmax":
        booster.set_param({"objective": "multi:softprob"})
    best_iteration = booster.attr("best_iteration")
    if rounds is None and best_iteration is not None:
        rounds = int(best_iteration) + 1
    if rounds:
        booster = booster[:rounds]
    elif best_iteration is not None:
        booster.set_attr(best_iteration=None)
    learner = read_ubjson(bytes(booster.save_raw("ubj")))["learner"]
    is_reordered = list(classes) not in ([], [1], [*range(max(len(classes), 2))])
    if is_reordered or len(tree_section(learner).get("cats", {}).get("enc", ())):
        data = json.loads(booster.save_raw("json"))  # may contain NaN, which orjson rejects
        tree_section(data["learner"])["cats"] = {
            "enc": [],
            "feature_segments": [],
            "sorted_idx": [],
        }
        if is_reordered:
            select_classes(data["learner"], classes)
        booster = xgboost.Booster(model_file=bytearray(json.dumps(data).encode()))
    target.write_bytes(booster.save_raw("ubj"))


def remove_last_tree(model: bytes) -> bytes:
    """Reverses ``append_tree``."""
    booster = xgboost.Booster(model_file=bytearray(model))
    return bytes(booster[: booster.num_boosted_rounds() - 1].save_raw("ubj"))


def append_tree(model: bytes, nodes: Mapping[str, Sequence[float]]) -> bytes:
    """Returns a model with one output and one more tree, whose arrays are ``nodes``."""
    data = json.loads(xgboost.Booster(model_file=bytearray(model)).save_raw("json"))
    forest = tree_section(data["learner"])
    trees, sizes = forest["trees"], {"num_nodes": str(len(nodes["parents"])), "num_deleted": "0"}
    trees.append({**nodes, "id": len(trees), "tree_param": trees[0]["tree_param"] | sizes})
    forest["tree_info"].append(0)
    forest.get("weight_drop", []).append(1.0)
    forest["iteration_indptr"].append(len(trees))
    forest["gbtree_model_param"]["num_trees"] = str(len(trees))
    return bytes(xgboost.Booster(model_file=bytearray(json.dumps(data).encode())).save_raw("ubj"))


def read_transform(path: Path) -> str:
    """Returns the name of the transform that converts the trees' sum to a score."""
    return OBJECTIVE_TRANSFORMS.get(
        read_ubjson(path.read_bytes())["learner"]["objective"]["name"], "none"
    )


def compute_contributions(
    path: Path, matrix: Matrix, category_sizes: Sequence[int]
) -> Floats | None:
    """Returns SHAP values of shape (rows, outputs, inputs + 1), with the base value last.

    The values sum to the raw margin. Returns None if XGBoost cannot compute them, e.g. for
    multi-output trees.
    """
    booster = open_booster(path, nthread=1)
    types = ["c" if size else "q" for size in category_sizes]
    rows = xgboost.DMatrix(matrix, feature_types=types, enable_categorical=True, nthread=1)
    try:
        values = booster.predict(rows, pred_contribs=True, validate_features=False)
    except xgboost.core.XGBoostError:
        return None
    # XGBoost overflows in leaves with almost no weight, which an offset has far from its values.
    if (is_lost := np.isnan(values).reshape(len(matrix), -1).any(axis=1)).any():
        values[is_lost] = booster.predict(
            rows, pred_contribs=True, approx_contribs=True, validate_features=False
        )[is_lost]
    return np.asarray(values, dtype=np.float64).reshape(len(matrix), -1, matrix.shape[1] + 1)


def read_gains(path: Path, input_count: int) -> Floats:
    """Returns each input's total split gain, or zeros for a linear model."""
    booster = open_booster(path, nthread=1)
    gains = np.zeros(input_count)
    if orjson.loads(booster.save_config())["learner"]["gradient_booster"]["name"] == "gblinear":
        return gains
    for name, gain in booster.get_score(importance_type="total_gain").items():
        gains[int(name.removeprefix("f"))] = gain
    return gains


def load_booster(path: Path, input_names: Sequence[str]) -> xgboost.Booster:
    """Loads a model and names its inputs."""
    booster = open_booster(path)
    booster.feature_names = list(input_names)
    return booster
