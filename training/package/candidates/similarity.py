"""Compares vectors exactly, so that serving and offline jobs put items in the same order."""

from __future__ import annotations

import numpy as np

from tondo.features.compiled import native
from tondo.training.package.arrays import Ints, Matrix

_LANES = 4


def best_rows(vectors: Matrix, rows: Ints, vector: Matrix, count: int) -> tuple[Ints, list[float]]:
    """Returns the ``count`` best of these rows, and their scores. The lower row wins a tie."""
    if native is not None:
        numbers, best_scores = native.best_rows(vectors, rows, vector, count)
        return np.frombuffer(numbers, np.int64), best_scores
    scores = exact_scores(vectors.take(rows, 0), vector)
    order = np.lexsort((rows, -scores))[:count]
    return rows[order], scores[order].tolist()


def exact_scores(vectors: Matrix, vector: Matrix) -> Matrix:
    """Returns inner products that depend on neither the machine nor the other rows."""
    sums, in_lanes = np.zeros((_LANES, len(vectors))), len(vector) // _LANES * _LANES
    for column, products in enumerate((vectors * vector.astype(np.float64)).T):
        sums[column % _LANES if column < in_lanes else 0] += products
    with np.errstate(over="ignore"):
        scores: Matrix = ((sums[0] + sums[1]) + (sums[2] + sums[3])).astype(np.float32)
    return scores
