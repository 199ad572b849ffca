"""``init --data`` with placeholders, damaged ids, absent days and clock changes."""

from __future__ import annotations

from typing import Any

import numpy as np
import pandas as pd
import pytest

from tests.support.training.drafting.structure import ROWS, Drafter, draft, loans, random
from tondo.app.errors import BadInput
from tondo.features.durations import DAY

__all__ = ["draft", "random"]
Random = np.random.Generator


def sales(random: Random, frequency: str = "D") -> pd.DataFrame:
    """Three complete series."""
    dates = pd.date_range(end="2024-12-01", periods=400, freq=frequency)
    rows = pd.MultiIndex.from_product([dates, [1, 2, 3]], names=["date", "store_id"])
    return rows.to_frame(index=False).assign(y=random.gamma(2, 9, len(rows)).round(2))


@pytest.mark.sampled
@pytest.mark.parametrize("frequency", ["h", "D", "B", "W", "MS", "ME"])
def test_absent_periods_are_counted(draft: Drafter, random: Random, frequency: str) -> None:
    """Weekends without any rows are not gaps."""
    rows = sales(random, frequency)
    assert "no row for" not in draft({"sales": dict(rows)}, ahead=7 * DAY).said
    rows = rows.drop(random.choice(np.arange(3, 1197), 150, replace=False))
    assert "no row for 150 of the 1,200" in draft({"sales": dict(rows)}, ahead=7 * DAY).said


@pytest.mark.sampled
@pytest.mark.parametrize("placeholder", [-1, "guest"])
def test_a_placeholder_key_is_named(draft: Drafter, random: Random, placeholder: Any) -> None:
    """Members who are merely popular are not."""
    weights = 1 / np.arange(1, 151)
    ids = (random.choice(150, ROWS, p=weights / weights.sum()) + 1).astype(object)
    assert "placeholder" not in draft({"loans": loans(random, member_id=ids)}).said
    ids[::3] = placeholder
    assert f"'{placeholder}' in 300 rows" in draft({"loans": loans(random, member_id=ids)}).said


@pytest.mark.sampled
@pytest.mark.parametrize("column", ["fee", "y"])
@pytest.mark.parametrize("number", [np.inf, -1e300, 1e39])
def test_huge_numbers_are_named(draft: Drafter, random: Random, column: str, number: float) -> None:
    """NumPy does not warn about them."""
    values = random.random(ROWS)
    values[7] = number
    rows = loans(random, member_id=random.integers(1, 90, ROWS), **{column: values})
    assert f"{column} is {number:g} in row 8" in draft({"loans": rows}).said


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("day", "count"), [("9999-12-31", 1), ("9999-12-31", 300), ("1900-01-01", 9)]
)
def test_placeholder_times_are_named(draft: Drafter, random: Random, day: str, count: int) -> None:
    """The split does not reach into the far future."""
    rows = loans(random, member_id=random.integers(1, 90, ROWS))
    rows["lent_at"] = [day] * count + [*rows["lent_at"].strftime("%F")[count:]]
    project = draft({"loans": rows})
    assert f"in {count} of 900 rows" in project.said
    assert "9999" not in (project.folder / "models/y/model.py").read_text()


def test_rounded_ids_are_refused(draft: Drafter, random: Random) -> None:
    """As a load would refuse them."""
    ids = [f"{4e12 + n % 90 * 1e7:.5E}" for n in range(ROWS)]
    tables = {"loans": loans(random, member_id=ids)}
    with pytest.raises(BadInput, match="member_id is in scientific notation"):
        draft(tables)
    draft(tables, drop="member_id").load()


def test_a_placeholder_date_does_not_decide_the_half_life(draft: Drafter, random: Random) -> None:
    rows = pd.DataFrame(loans(random))
    expected = np.ptp(rows.lent_at).days // 2 * DAY
    rows.loc[100:110, "lent_at"] = pd.Timestamp("1900", tz="UTC")
    assert draft({"loans": rows}).model.half_life == expected


def test_recurring_ranges_among_numbers_are_categories(draft: Drafter, random: Random) -> None:
    birds = random.choice(["0", "1", "2-10", "11-100"], ROWS, p=[0.05, 0.85, 0.08, 0.02])
    project = draft({"loans": loans(random, birds=birds)})
    assert '"birds": str' in project.definitions
    assert not project.questions
