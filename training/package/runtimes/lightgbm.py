"""The native LightGBM runtime, used for parity checks and for trees that cannot be flattened."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import lightgbm
import numpy as np

from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.runtimes.lightgbm_trees import TRANSFORM_BY_OBJECTIVE
from tondo.training.package.runtimes.port import Runtime


class LightGBMRuntime(Runtime):
    """Runs a LightGBM model on a single thread."""

    def __init__(self, content: bytes) -> None:
        self._booster = lightgbm.Booster(model_str=content.decode())

    def predict(self, matrix: Matrix) -> Floats:
        if not len(matrix):  # LightGBM refuses an empty matrix
            return self.predict(np.zeros((1, matrix.shape[1]), dtype=np.float32))[:0]
        return np.asarray(self._booster.predict(matrix, num_threads=1), dtype=np.float64)


def compute_contributions(path: Path, matrix: Matrix, categories: Sequence[int]) -> Floats | None:
    """Returns SHAP values of shape (rows, parts, inputs + 1), with the base value last."""
    text = path.read_text()
    if "\nis_linear=1" in text:  # LightGBM has no SHAP values for linear trees
        return None
    booster = lightgbm.Booster(model_str=text)
    values = booster.predict(matrix, pred_contrib=True, num_threads=1)
    return np.asarray(values, dtype=np.float64).reshape(len(matrix), -1, matrix.shape[1] + 1)


def read_transform(path: Path) -> str:
    """Returns the name of the transform that converts the trees' sum to a score."""
    objective = path.read_text().partition("\nobjective=")[2].split(maxsplit=1)[0]
    return TRANSFORM_BY_OBJECTIVE.get(objective, "none")


def read_gains(path: Path, inputs: int) -> Floats:
    """Returns each input's total split gain."""
    booster = lightgbm.Booster(model_str=path.read_text())
    return np.asarray(booster.feature_importance("gain"), dtype=np.float64)


def load_booster(path: Path, input_names: Sequence[str]) -> lightgbm.Booster:
    """Loads a model and names its inputs."""
    head, key, rest = path.read_text().partition("\nfeature_names=")
    return lightgbm.Booster(model_str=head + key + " ".join(input_names) + rest[rest.index("\n") :])
