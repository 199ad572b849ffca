"""The steps of a recommendation that serving and offline jobs share."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

import numpy as np

from tondo.features.errors import BadInput
from tondo.training.package.arrays import Floats, Ints, Matrix
from tondo.training.package.candidates.index import ItemIndex
from tondo.training.package.candidates.plan import CandidatePlan

MAX_CANDIDATES = 10_000
QUERY = "__query"
"""In a table of candidates, the column with the row number of their query."""


def gather_candidates(
    plan: CandidatePlan,
    features: Mapping[str, Any],
    index: ItemIndex | None = None,
    vector: Matrix | None = None,
    also_exclude: Collection[Any] = (),
) -> dict[Any, float | None]:
    """Returns one query's items with their similarities: the nearest, and then each list.

    ``features`` are the values of ``query_plan``. The caller must make sure that the lists in
    ``exclude`` were read, and still check ``condition``. Raises BadInput if there are too many.
    """
    exclude = {item for name in plan.exclude for item in features[name] or ()}.union(also_exclude)
    items: dict[Any, float | None] = {}
    if plan.nearest and index is not None and vector is not None:
        arguments = [features[name] for name in plan.filter_arguments]
        items.update(index.search(vector, plan.nearest.count, arguments, exclude))
    for name in plan.lists:
        for item in features[name] or ():
            if item is not None and item not in exclude:
                items.setdefault(item, None)
    if len(items) > MAX_CANDIDATES:
        raise BadInput(
            f"a request has {len(items):,} candidates, but the limit is {MAX_CANDIDATES:,}",
            "Use shorter lists of items.",
        )
    return items


def best_first(scores: Floats) -> Ints:
    """Returns the order of one query's scored candidates. Ties keep the candidates' order."""
    return np.argsort(-scores, kind="stable")
