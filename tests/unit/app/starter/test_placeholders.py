"""``init --data`` with placeholders, damaged ids, absent days and clock changes."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest

from tests.support.app.starter.structure import ROWS, Draft, Drafter, draft, loans, random, write
from tondo.app.errors import BadInput
from tondo.app.starter.service.draft.project import draft_project
from tondo.features.durations import DAY
from tondo.features.reading.format import Format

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
@pytest.mark.parametrize("ahead", [0, 7])
@pytest.mark.parametrize("zone", ["Europe/Berlin", "Europe/London", "Australia/Adelaide"])
def test_clock_changes_do_not_move_features(
    tmp_path: Path, random: Random, zone: str, ahead: int
) -> None:
    """Lags and windows equal those that pandas computes by position."""
    rows = sales(random).assign(price=random.random(1200))
    files = write(tmp_path, {"sales": dict(rows)})
    draft_project(tmp_path / "p", "p", files, "y", format=Format(times=zone), ahead=ahead * DAY)
    rows = rows[rows.store_id == 1].assign(date=lambda each: each.date.dt.tz_localize(zone))
    store = Draft(tmp_path / "p", "").load()
    joined = store.join(rows[["date", "store_id", "price"]], "y_inputs", time="date").to_pandas()
    expected = rows.price.shift(ahead + 1).rolling(7).mean()
    assert np.allclose(joined.filter(like="price_mean_7d").iloc[20:, 0], expected.iloc[20:])


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("usual", "other"), [("{:06}", "{}"), ("{:06}", "{}.0"), ("C{:04}", "C{}"), ("C{}", "c{}")]
)
def test_two_forms_of_an_id_are_named(
    draft: Drafter, random: Random, usual: str, other: str
) -> None:
    """They would split the history of a member."""
    ids = [(usual if n < 800 else other).format(n % 90 + 1) for n in range(ROWS)]
    said = draft({"loans": loans(random, member_id=ids)}).said
    assert f"contains both {other.format(1)!r} and {usual.format(1)!r}" in said


@pytest.mark.sampled
@pytest.mark.parametrize("placeholder", [-1, 0, 4711, "guest", "walk-in"])
def test_a_dominant_key_is_named(draft: Drafter, random: Random, placeholder: Any) -> None:
    """Members who are merely popular are not."""
    weights = 1 / np.arange(1, 151)
    ids = (random.choice(150, ROWS, p=weights / weights.sum()) + 1).astype(object)
    assert "placeholder" not in draft({"loans": loans(random, member_id=ids)}).said
    ids[::3] = placeholder
    assert f"{placeholder!r} in 300 of" in draft({"loans": loans(random, member_id=ids)}).said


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


def test_rounded_ids_are_named(draft: Drafter, random: Random) -> None:
    """The project loads, or is not written."""
    ids = [f"{4e12 + n % 90 * 1e7:.5E}" for n in range(ROWS)]
    project = draft({"loans": loans(random, member_id=ids)})
    assert "row 1: member_id is '4.00000E+12'" in project.said
    project.load()
    with pytest.raises(BadInput, match="row 1: holder is"):
        draft({"loans": loans(random, holder=ids)}, key="holder")


def test_constant_counts_are_the_reason(draft: Drafter, random: Random) -> None:
    """Three attributes are not too many."""
    traits = {
        "member_id": np.repeat(np.arange(90), 3),
        "attribute": ["age", "income", "kids"] * 90,
        "weight": random.random(270),
    }
    tables = {"loans": loans(random, member_id=random.integers(0, 90, ROWS)), "traits": traits}
    assert "attribute, because each of its values occurs equally often" in draft(tables).said
