"""``init --data`` with steps of uneven length, mixed units, and rows that do not belong."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pandas as pd
import pytest

from tests.support.app.starter.structure import Draft
from tondo.app.errors import BadInput
from tondo.app.starter.service.draft.project import draft_project
from tondo.features.durations import DAY
from tondo.features.reading.format import Format


def output(folder: Path, days: int = 0, link: tuple[str, ...] = (), **tables: pd.DataFrame) -> str:
    """Runs init on these tables, and returns its output."""
    for name, table in tables.items():
        table.to_csv(folder / f"{name}.csv", index=False)
    return "\n".join(
        draft_project(
            folder / "p", "p", [folder], "y", format=Format(), ahead=days * DAY, link=link
        )
    )


def events(count: int = 900, frequency: str = "7h") -> pd.DataFrame:
    """Rows with random values."""
    random = np.random.default_rng(0)
    dates = pd.date_range(end="2024-12-01", periods=count, freq=frequency)
    return pd.DataFrame({"date": dates, "price": random.random(count), "y": random.random(count)})


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("frequency", "days", "shift"),
    [
        *(("MS", days, shift) for days, shift in {0: 1, 16: 1, 27: 1, 30: 2, 365: 13}.items()),
        ("ME", 31, 2),
        ("BME", 60, 3),
        ("QS", 90, 2),
        ("QE", 30, 1),
        ("YS", 365, 2),
        ("28D", 28, 2),
    ],
)
def test_steps_are_constant(tmp_path: Path, frequency: str, days: int, shift: int) -> None:
    """Lags and windows equal those that pandas computes by position."""
    rows = events(60, frequency).assign(store_id=1)
    other = rows.assign(store_id=2, y=rows.y.to_numpy()[::-1])
    text = output(tmp_path, days, sales=pd.concat([rows, other]))
    spine = rows.drop(columns="y").assign(date=rows.date.dt.tz_localize("UTC"))
    joined = Draft(tmp_path / "p", "").load().join(spine, "y_inputs", time="date").to_pandas()
    expected = rows.price.shift(shift)
    assert np.allclose(
        joined.filter(like="price_mean").iloc[20:, 0], expected.rolling(3).mean()[20:]
    )
    if days:
        assert np.allclose(joined.filter(like="price_last").iloc[20:, 0], expected[20:])
        assert ("is the previous row" if shift == 1 else f"is {shift} rows back") in text


@pytest.mark.sampled
@pytest.mark.parametrize(
    "forms", [("{} lb", "{} kg"), ("${}", "£{}"), ("${}", "{} USD"), ("~{}", "<{}")]
)
def test_numbers_that_stay_text_are_named(tmp_path: Path, forms: tuple[str, str]) -> None:
    """Also if the second form only appears late. Codes are not named."""
    weights = [forms[n >= 1200].format(n / 4) for n in range(2000)]
    rows = events(2000).assign(weight=weights, shelf=[f"C{n % 40}" for n in range(2000)])
    text = output(tmp_path, orders_2023=rows[:1200], orders_2024=rows[1200:])
    assert text.count("weight is read as text") == text.count("is read as text") == 1


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("column", "values", "is_named"),
    [
        ("owner_type", ["Customer", "Product"], True),
        ("content_type_id", [3, 4], True),
        ("is_current", [0, 1], True),
        ("is_deleted", ["Y", "N"], True),
        ("media_type", ["text", "photo"], False),
    ],
)
def test_rows_that_may_not_belong_are_named(
    tmp_path: Path, column: str, values: list[object], is_named: bool
) -> None:
    """An ordinary category is no reason for a warning."""
    ids = np.random.default_rng(1).integers(1, 61, 900)
    text = output(
        tmp_path,
        link=("comments.owner_id=customers.id",),
        orders=events().assign(customer_id=ids),
        customers=pd.DataFrame({"id": range(1, 61), "age": ids[:60]}),
        comments=pd.DataFrame({"owner_id": ids % 60 + 1, column: values * 450}),
    )
    assert ("regardless of column" in text) == is_named


@pytest.mark.parametrize(("year", "week"), [("%G", "%V"), ("%Y", "%V"), ("%Y", "%W")])
def test_other_week_numbers_than_iso_get_a_check(tmp_path: Path, year: str, week: str) -> None:
    """Their first or last week falls on another one."""
    rows = events(300, "W")
    dates = rows.pop("date").dt
    rows = rows.assign(year=dates.strftime(year).astype(int), week=dates.strftime(week).astype(int))
    assert ("which is not an ISO week" in output(tmp_path, sales=rows)) == (year != "%G")


@pytest.mark.parametrize("first_month", [1, 4, 10])
def test_fiscal_years_get_a_check(tmp_path: Path, first_month: int) -> None:
    """Also if the column is simply called year."""
    rows = events(120, "MS")
    dates = rows.pop("date").dt
    rows = rows.assign(year=dates.year - (dates.month < first_month), month=dates.month)
    assert ("may not begin in January" in output(tmp_path, sales=rows)) == (first_month > 1)


@pytest.mark.parametrize("time", ["orders.date", "date"])
def test_a_time_that_the_labels_lack_is_refused(tmp_path: Path, time: str) -> None:
    """The rows would be split at random all the same."""
    rows = events().rename_axis("order_id")
    rows.pop("y").to_csv(tmp_path / "outcomes.csv")
    rows.to_csv(tmp_path / "orders.csv")
    with pytest.raises(BadInput, match="Add a timestamp column to the file for outcomes"):
        draft_project(tmp_path / "p", "p", [tmp_path], "y", format=Format(), time=time)


@pytest.mark.parametrize("unit", ["", " €"])
def test_points_that_may_separate_thousands_get_a_remark(tmp_path: Path, unit: str) -> None:
    """Also if another column has decimal points, which gets none."""
    rows = events()
    rows["rent"] = [f"{500 + n:,}{unit}".replace(",", ".") for n in range(len(rows))]
    lines = [line for line in output(tmp_path, flats=rows).splitlines() if "--decimal ," in line]
    assert ["'rent'" in line for line in lines] == [True]


@pytest.mark.parametrize("clock", ["%I:%M", "%H:%M", "%I:%M %p"])
def test_a_twelve_hour_clock_without_am_and_pm_gets_a_check(tmp_path: Path, clock: str) -> None:
    """Half of its times would be twelve hours off."""
    rows = events()
    rows = rows.assign(time=rows.date.dt.strftime(clock), date=rows.date.dt.date)
    assert ("24-hour time" in output(tmp_path, orders=rows)) == (clock == "%I:%M")


@pytest.mark.parametrize("order", [["date", "y", "price"], ["date", "price", "y"]])
def test_a_second_header_in_another_order_is_refused(tmp_path: Path, order: list[str]) -> None:
    """All later rows would be read into the wrong columns."""
    rows = events()
    parts = rows[:300][["price", "date", "y"]], rows[300:][order]
    (tmp_path / "t.csv").write_text("".join(part.to_csv(index=False) for part in parts))
    with pytest.raises(BadInput, match="repeats the header with a different column order"):
        output(tmp_path)
