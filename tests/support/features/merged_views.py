"""Views and events for testing merges."""

from __future__ import annotations

import math
import random
from dataclasses import replace
from typing import Any

from tests.support.features.engines import view
from tondo.features import col, count, mean
from tondo.features.algebra.view import ViewAlgebra

VIEW = view(sequence="seq")
ALL_KINDS = ViewAlgebra(VIEW)
RETRACTABLE = ViewAlgebra(
    replace(
        VIEW,
        source=replace(VIEW.source, before_image="flag", stream="log.changes"),
        features={"n": count(), "mean": mean(col("x")).over(12_000), "mean_n": mean(col("n"))},
    )
)


def random_event(rng: random.Random, now: int, is_unusual: bool = False) -> dict[str, Any]:
    """An event with frequent ties and nulls, and numbers at the limits of their encodings."""
    pick = rng.choice
    floats = [None, 0.0, -0.0, 0.1, -0.1, 2.0**40, rng.uniform(-9, 9), rng.uniform(-1e6, 1e6)]
    extremes = [math.nan, math.inf, 1e300, 5e-324, 2.0 ** rng.randrange(50, 260)]
    return {
        "a": pick("pqrs"), "b": 0, "x": pick(extremes if is_unusual else floats),
        "n": pick([None, 0, 1, -1, -64, -65, 127, 128, -128, -129, 2**63 - 1, -(2**63)]),
        "flag": pick([None, True, False]), "s": pick([None, "", "u", "uv", "é", "😀", "w" * 130]),
        "vector": pick([None, [], [1.5], [-2.0, None]]), "tags": pick([None, ["a"], ["a", ""]]),
        "clicks": pick([None, [1], [-1]]), "seq": pick([None, 0, 0, 300]), "id": None,
        "at": now - pick([0, 0, 0, 1_000, 6_000, 12_000, 40_000, *[-3_000] * is_unusual]),
        "known": now,
    }  # fmt: skip
