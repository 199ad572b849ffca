"""``init --data`` gives the true reason for whatever it leaves out or merges."""

from __future__ import annotations

from typing import Any

import numpy as np
import pandas as pd
import pytest

from tests.support.training.drafting.structure import ROWS, Drafter, days, draft, loans, random
from tondo.app.errors import BadInput

__all__ = ["draft", "random"]
Random = np.random.Generator


@pytest.mark.sampled
@pytest.mark.parametrize("is_timed", [True, False])
def test_skipped_columns_of_linked_tables_are_named(
    draft: Drafter, random: Random, is_timed: bool
) -> None:
    """The options in the hints work."""
    fees: dict[str, Any] = {
        "fee_id": range(ROWS),
        "reader_id": random.integers(0, 90, ROWS),
        "instalment_number": random.integers(1, 60, ROWS),
        "currency": "EUR",
        "remark": [f"text {n % 300}" for n in range(ROWS)],
        "approved_by": random.integers(200, 240, ROWS),
    }
    if is_timed:
        fees["paid_at"] = days(random.uniform(0, 240, ROWS))
    tables = {"loans": loans(random, reader_id=random.integers(0, 90, ROWS)), "fees": fees}
    said = draft(tables).said
    left_out = {name for name in fees if f"Left out: fees.{name}," in said}
    assert left_out == {"fee_id", "instalment_number", "currency", "remark"}
    assert "add --keep fees.instalment_number" in said

    project = draft(tables, keep="fees.instalment_number", ids="fees.approved_by")
    assert "instalment_number_mean" in project.definitions
    assert "approved_by_mean" not in project.definitions


def test_rows_that_are_equal_by_chance_are_mentioned(draft: Drafter, random: Random) -> None:
    """They all count."""
    said = draft({"votes": {name: random.integers(0, 2, ROWS) for name in "aby"}}).said
    assert "892 duplicate rows, which all count" in said


def test_a_daily_table_needs_no_key(draft: Drafter, random: Random) -> None:
    """A day's row counts once the day has ended."""
    weather = pd.DataFrame({"date": days(range(-5, 240)), "heat": random.random(245)})
    tables = {"loans": loans(random), "weather": weather}
    project = draft(tables)
    rows = pd.read_parquet(project.folder / "data/loans.parquet")
    joined = project.load().join(rows, "y_inputs", time="lent_at").to_pandas()
    yesterday = rows.lent_at.dt.floor("D") - pd.Timedelta(days=1)
    expected = weather.set_index("date").heat[yesterday]
    np.testing.assert_allclose(joined.series_weather__heat_last, expected)
    with pytest.raises(BadInput, match="linked anyway"):
        draft(tables, link="loans.lent_at=weather.date")


@pytest.mark.parametrize("labels", ["AA Aa aa", "AA Aa BB bb", "mW MW", "web Web app"])
def test_labels_stay_apart_if_case_has_a_meaning(
    draft: Drafter, random: Random, labels: str
) -> None:
    """Spellings of words are still merged."""
    project = draft({"loans": loans(random, kind=random.choice(labels.split(), ROWS))})
    assert project.reads("kind")
    assert ("read_as" in project.definitions) == ("web" in labels)


def test_a_column_that_is_left_out_gets_no_warning(draft: Drafter, random: Random) -> None:
    """There is nothing to remove from definitions.py."""
    weight = random.normal(2900, 700, 189).round()
    births = {
        "age": random.integers(15, 45, 189),
        "weight": weight,
        "y": weight < np.sort(weight)[59],
    }
    said = draft({"births": births}).said
    assert "Left out: weight" in said
    assert "?" not in said
