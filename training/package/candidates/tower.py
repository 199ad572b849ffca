"""Runs one tower in NumPy: PyTorch takes seconds to load, and longer for a row than a search."""

from __future__ import annotations

from pathlib import Path

import numpy as np
from safetensors.numpy import load_file

from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.structure.tensors import MAX_Z_SCORE, read_architecture

_BATCH_ROWS = 4_096
_MIN_LENGTH = 1e-12


class NumpyTower:
    """Computes what ``runtimes.mlp.Tower`` does: in float64, and rounded to float32."""

    def __init__(self, path: Path) -> None:
        tensors, arguments = load_file(path), read_architecture(path).arguments
        self._tables = [
            (column, tensors.pop(f"embeddings.{number}.weight"))
            for number, (column, _, _) in enumerate(arguments.get("embeddings", ()))
        ]
        weights = {name: np.array(each.T, np.float64, order="C") for name, each in tensors.items()}
        self._center, self._spread = weights["center"], weights["spread"]
        self._direct = weights["direct.weight"]
        numbers = sorted({int(n.split(".")[1]) for n in weights if n.startswith("layers.")})
        self._layers = [
            (weights[f"layers.{n}.weight"], weights[f"layers.{n}.bias"]) for n in numbers
        ]

    def predict(self, matrix: Matrix) -> Floats:
        """Returns a unit vector for each row."""
        if len(matrix) > _BATCH_ROWS:
            starts = range(0, len(matrix), _BATCH_ROWS)
            return np.concatenate([self.predict(matrix[i : i + _BATCH_ROWS]) for i in starts])
        values = inputs = self._inputs(matrix)
        for number, (weight, bias) in enumerate(self._layers):
            values = (np.maximum(values, 0.0) if number else values).dot(weight) + bias
        values += inputs.dot(self._direct)
        values /= np.maximum(np.sqrt((values * values).sum(1, keepdims=True)), _MIN_LENGTH)
        return values.astype(np.float32).astype(np.float64)

    def _inputs(self, matrix: Matrix) -> Floats:
        is_missing, z_scores = np.isnan(matrix), (matrix - self._center) / self._spread
        z_scores[is_missing] = 0.0
        parts = [np.minimum(np.maximum(z_scores, -MAX_Z_SCORE), MAX_Z_SCORE), is_missing]
        for column, table in self._tables:
            codes, unknown = matrix[:, column], len(table) - 1
            parts.append(table[np.where(codes >= 0, np.fmin(codes, unknown), unknown).astype(int)])
        return np.concatenate(parts, 1)
