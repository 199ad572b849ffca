"""``init --data`` with steps of uneven length, mixed units, and rows that do not belong."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pandas as pd
import pytest

from tondo.app.errors import BadInput
from tondo.app.projects.starter.service.from_tables import create_from_tables
from tondo.features.durations import DAY
from tondo.features.reading.format import Format


def output(folder: Path, days: int = 0, link: tuple[str, ...] = (), **tables: pd.DataFrame) -> str:
    """Runs init on these tables, and returns its output."""
    for name, table in tables.items():
        table.to_csv(folder / f"{name}.csv", index=False)
    return "\n".join(
        create_from_tables(
            folder / "p", "p", [folder], "y", format=Format(), ahead=days * DAY, link=link
        )
    )


def events(count: int = 900, frequency: str = "7h") -> pd.DataFrame:
    """Rows with random values."""
    random = np.random.default_rng(0)
    dates = pd.date_range(end="2024-12-01", periods=count, freq=frequency)
    return pd.DataFrame({"date": dates, "price": random.random(count), "y": random.random(count)})


@pytest.mark.parametrize("unit", ["", " €"])
def test_points_that_may_separate_thousands_get_a_remark(tmp_path: Path, unit: str) -> None:
    """Also if another column has decimal points, which gets none."""
    rows = events()
    rows["rent"] = [f"{500 + n:,}{unit}".replace(",", ".") for n in range(len(rows))]
    lines = [line for line in output(tmp_path, flats=rows).splitlines() if "--decimal ," in line]
    assert ["'rent'" in line for line in lines] == [True]


@pytest.mark.parametrize("order", [["date", "y", "price"], ["date", "price", "y"]])
def test_a_second_header_in_another_order_is_refused(tmp_path: Path, order: list[str]) -> None:
    """All later rows would be read into the wrong columns."""
    rows = events()
    parts = rows[:300][["price", "date", "y"]], rows[300:][order]
    (tmp_path / "t.csv").write_text("".join(part.to_csv(index=False) for part in parts))
    with pytest.raises(BadInput, match="repeats the header with a different column order"):
        output(tmp_path)
