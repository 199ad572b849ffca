"""Splits training's metrics into terms that can be summed across batches."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from tondo.training.definition.metric_names import parse_top_k
from tondo.training.package.arrays import Floats, Ints
from tondo.training.scoring.scores import rank_in_groups

Terms = dict[str, tuple[Floats, Floats | None]]
"""The terms of each metric's numerator and denominator. None stands for ones."""
_EPSILON = 1e-15


def row_terms(
    kind: str, outputs: Sequence[str], label: Floats, scores: Floats, decisions: Ints | None
) -> Terms:
    """Returns the terms of each row, the loss first. ``scores`` has the shape (rows, outputs)."""
    if kind == "probability":
        p = np.clip(scores[:, 0], _EPSILON, 1 - _EPSILON)
        flagged = np.asarray(decisions, np.float64)
        return {
            "logloss": (-np.log(np.where(label == 1, p, 1 - p)), None),
            "brier": ((scores[:, 0] - label) ** 2, None),
            "precision": (flagged * label, flagged),
            "recall": (flagged * label, label),
        }
    if kind == "classes":
        p = scores[np.arange(len(label)), label.astype(np.int64)]
        p = np.where(label < 0, 0.0, p / np.maximum(scores.sum(axis=1), 1))
        return {
            "logloss": (-np.log(np.clip(p, _EPSILON, 1)), None),
            "accuracy": ((label == decisions) * 1.0, None),
        }
    error = label.reshape(len(label), -1) - scores
    if kind == "quantiles":
        levels = np.array([float(name) for name in outputs])
        return {"pinball": (np.maximum(levels * error, (levels - 1) * error).mean(axis=1), None)}
    return {"rmse": ((error**2).mean(axis=1), None), "mae": (np.abs(error).mean(axis=1), None)}


def ranking_terms(label: Floats, scores: Floats, requests: Ints, metric: str) -> Terms:
    """Returns each request's terms of NDCG, and of ``metric`` if that is measured at k.

    Requests without a relevant item do not count.
    """

    def discounted_gains(key: Floats) -> Floats:
        index, rank, gain = rank_in_groups(requests, -key, 2.0**label - 1)
        return np.asarray(np.bincount(index, gain / np.log2(rank + 2.0)))

    ideal = discounted_gains(label)
    weights = (ideal > 0).astype(float)
    ndcg = weights * discounted_gains(scores) / np.where(weights, ideal, 1)
    terms: Terms = {"ndcg": (ndcg, weights)}
    if (top_k := parse_top_k(metric)) is not None:
        measure, k = top_k
        index, rank, relevance = rank_in_groups(requests, -scores, (label > 0).astype(float))
        possible = np.bincount(index, relevance if measure == "recall" else rank < k)
        hits = np.bincount(index, relevance * (rank < k))
        terms[metric] = weights * hits / np.where(weights, possible, 1), weights
    return terms
