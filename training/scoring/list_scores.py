"""Metrics of recommended lists, from the rank of every relevant item: infinity if it is missing."""

from __future__ import annotations

import numpy as np

from tondo.training.package.arrays import Floats, Ints
from tondo.training.rows.groups import list_ranks


def precision_and_recall(
    label: Floats, rank: Floats, group: Ints, k: int
) -> tuple[float, float] | tuple[None, None]:
    """Returns the means over the groups with a relevant item. Precision divides by ``k``."""
    if not (is_relevant := label > 0).any():
        return None, None
    _, index, sizes = np.unique(group[is_relevant], return_inverse=True, return_counts=True)
    hits = np.bincount(index, rank[is_relevant] < k)
    return float(hits.mean() / k), float((hits / sizes).mean())


def ndcg(label: Floats, rank: Floats, group: Ints) -> float | None:
    """Returns the mean NDCG, with gains of 2^label - 1. The ideal list has all relevant items."""
    if not (is_relevant := label > 0).any():
        return None
    index = np.unique(group[is_relevant], return_inverse=True)[1]
    gain = 2.0 ** label[is_relevant] - 1
    actual, ideal = (
        np.bincount(index, gain / np.log2(ranks[is_relevant] + 2))
        for ranks in (rank, list_ranks(group, label, is_relevant))
    )
    return float(np.mean(actual / ideal))
