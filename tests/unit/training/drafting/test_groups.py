"""How ``init --data`` finds repeated subjects from values alone, and reports the split."""

from __future__ import annotations

from typing import Any

import numpy as np
import pandas as pd
import pytest

from tests.support.training.drafting.structure import Drafter, days, draft, random

__all__ = ["draft", "random"]
Random = np.random.Generator


def table(rows: pd.DataFrame) -> dict[str, dict[str, Any]]:
    """The rows as the only table."""
    return {"rows": {name: rows[name].to_numpy() for name in rows}}


@pytest.mark.parametrize("is_shuffled", [False, True])
def test_repeated_measurements_stay_together(
    draft: Drafter, random: Random, is_shuffled: bool
) -> None:
    """Age explains most of the weight, and the animal's number nearly all the rest."""
    animal, age = np.divmod(np.arange(600), 12)
    weight = 40 + age * random.normal(10, 2.5, 50)[animal] + random.normal(0, 2, 600)
    rows = pd.DataFrame({"hen": animal + 1, "age": age, "y": weight})
    project = draft(table(rows.sample(frac=1, random_state=0) if is_shuffled else rows))
    assert project.split.startswith('RandomSplit(by="hen"')
    assert not project.reads("hen")


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(4))
def test_independent_rows_are_split_at_random(draft: Drafter, seed: int) -> None:
    """Categories and rounded quantities repeat and matter, and the file may be sorted by any."""
    random = np.random.default_rng(seed)
    region, state, age = random.integers(0, [8, 50, 70], (1_200, 3)).T
    y = random.normal(size=8)[region] + random.normal(size=50)[state] + age / 20
    rows = pd.DataFrame({
        "region": [f"R{each}" for each in region],
        "state": [f"S{each}" for each in state],
        "age": age,
        "income": random.gamma(3, 900, 1_200).round(2),
        "y": y + random.normal(size=1_200),
    })  # fmt: skip
    project = draft(table(rows.sort_values(["income", "region", "age", "y"][seed])))
    assert project.report.summary["Split"].startswith("at random; --key")
    assert not project.questions


def test_mostly_zero_columns_are_no_lifetime_totals(draft: Drafter, random: Random) -> None:
    """They differ within a company, although in less than 2% of all rows."""
    company = np.where(random.random(4_000) < 0.9, 0, random.integers(1, 150, 4_000))
    rare = {f"rare{n}": (random.random(4_000) < 0.008).astype(int) for n in range(8)}
    stays = {"company_id": company, "arrived_at": days(random.uniform(0, 300, 4_000))}
    assert (
        "computed from"
        not in draft({"stays": {**stays, **rare, "y": random.normal(size=4_000)}}).said
    )


def test_columns_that_identify_rows_together_are_linked(draft: Drafter, random: Random) -> None:
    """Neither column is named like a key, or unique."""
    shelf, slot = np.divmod(np.arange(120), 12)
    rows = random.integers(0, 120, 600)
    sales = {"shelf": shelf[rows], "slot": slot[rows], "y": random.normal(size=600)}
    layout = {"shelf": shelf, "slot": slot, "light": random.normal(size=120)}
    assert (
        "light of each shelf and slot from layout" in draft({"sales": sales, "layout": layout}).said
    )


def test_readings_are_linked_by_their_site(draft: Drafter, random: Random) -> None:
    """Three values are too few to prove a link, but with the time they identify each reading."""
    origins = np.array(["EWR", "JFK", "LGA"])
    flights = {
        "origin": random.choice(origins, 600),
        "left_at": days(random.uniform(1, 50, 600)),
        "y": random.normal(size=600),
    }
    weather = {
        "origin": np.tile(origins, 200),
        "measured_at": days(np.repeat(np.arange(200) / 4 + 0.1, 3)),
        "wind": random.normal(size=600),
    }
    assert (
        "history of weather for the same origin"
        in draft({"flights": flights, "weather": weather}).said
    )
