"""The fast finisher of sums by group agrees with their algebra."""

from __future__ import annotations

import math
from typing import Any

import pytest

import tondo.features as f
from tondo.features.algebra.bytes import BinaryWriter
from tondo.features.algebra.finishing import create_finisher
from tondo.features.algebra.values import finish_partial
from tondo.features.algebra.view import ViewAlgebra

SCHEMA = {"k": str, "g": int, "x": float, "at": "time"}
SOURCE = f.Source("s", table="lake.s", event_time="at", schema=SCHEMA)
FULL = [(group, 1.0) for group in range(1_000)]


@pytest.mark.parametrize("function", [f.sum, f.mean])
@pytest.mark.parametrize(
    "parts",
    [
        [[], [(1, None)]],
        [[(2, 0.1), (10, 1e300), (3, None)], [(2, 8.0), (10, 1e-300)], [(10, -1e300)]],
        [[(1, 2.0)], [(1, math.inf), (2, math.nan), (3, 1.0)]],
        [FULL, [(0, 1.0)]],
        [FULL, [(-1, None)]],
        [[*FULL, (-1, 1.0)], []],
    ],
)
def test_grouped_sums_match_the_algebra(function: Any, parts: list[list[Any]]) -> None:
    """With nulls, cancellation, non-finite values, and too many groups before or after merging."""
    features = {"a": function(f.col("x")).by("g")}
    view = f.FeatureView("v", entity=f.Entity("k", key="k"), source=SOURCE, features=features)
    (slot,) = ViewAlgebra(view).slots
    algebra, total, buffers, offsets = slot.algebra, slot.algebra.empty(), [], [0] * len(parts)
    for part in parts:
        partial, out = algebra.empty(), BinaryWriter()
        for value in part:
            partial = algebra.add(partial, value, (0, 0, None))
        algebra.write(partial, out)
        buffers.append(out.done())
        total = algebra.merge(total, partial)
    actual = create_finisher(slot)(buffers, offsets)
    assert repr([*actual]) == repr([*finish_partial(algebra, total)])
    assert offsets == [*map(len, buffers)]
