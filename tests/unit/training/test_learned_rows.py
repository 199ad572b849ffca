"""The rows that a champion has learned are recognized after ``RandomSplit(by=)`` has changed."""

from __future__ import annotations

from itertools import product
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.training.learnable_flights import flights_model
from tondo.features.offline.retrieval.splits import is_in_split
from tondo.features.offline.training_set import TrainingSet
from tondo.training.canvas import RandomSplit
from tondo.training.gates.learned_rows import SeenRows, knowledge_cutoff

RANDOM = np.random.default_rng(0)
ROWS = pd.DataFrame(
    {"order": range(600), "at": pd.date_range("2025", periods=600, tz="UTC")}
).assign(customer=RANDOM.integers(0, 300, 600), size=RANDOM.integers(0, 3, 600))


def judged(folder: Path, old: str, new: str, kept: list[str], now: Any = ROWS) -> tuple[bool, bool]:
    """Whether exactly the learned entities are found, and whether that is said to be certain."""
    before, after = RandomSplit(old, test=0.4), RandomSplit(new, test=0.4, seed=1)
    pq.write_table(pa.table(ROWS[sorted({old, *kept})]), folder / "spine.parquet")
    about = ("set", "late", "", {}, "at", False, "", {}, len(ROWS), "", 0)
    champion = SeenRows(training_set=TrainingSet(*about, str(folder), before.bounds()))
    learned = ROWS[~is_in_split(pa.table(ROWS), "at", before.bounds()["test"])]
    test = now[is_in_split(pa.table(now), "at", after.bounds()["test"])].reset_index(drop=True)
    mask, is_certain = champion.seen_mask(
        flights_model(split=after), pa.table(test[sorted({new, *kept})])
    )
    return mask.tolist() == test[new].isin(learned[new]).tolist(), is_certain


@pytest.mark.parametrize(("old", "new"), [*product(["order", "customer"], repeat=2)])
@pytest.mark.parametrize("keys", [[], ["order"], ["customer"], ["order", "customer"]])
def test_learned_entities_are_found(tmp_path: Path, old: str, new: str, keys: list[str]) -> None:
    """Whichever keys the two spines have."""
    assert judged(tmp_path, old, new, ["at", *keys]) == (True, True)


def test_a_corrected_row_is_not_new(tmp_path: Path) -> None:
    """The champion has seen its label."""
    kept = ["at", "customer", "size"]
    assert judged(tmp_path, "customer", "order", kept, ROWS.assign(size=9)) == (True, True)


def test_rows_that_only_look_alike_are_not_certain(tmp_path: Path) -> None:
    """The spines share neither a time nor a key."""
    assert judged(tmp_path, "customer", "order", ["size"]) == (False, False)


def test_rows_from_before_1970_have_their_own_cutoff():
    model = flights_model()
    rows = pa.table({model.spine.time: pa.array([-9, -5], pa.timestamp("us", tz="UTC"))})
    assert knowledge_cutoff(model, [rows]) == -4
