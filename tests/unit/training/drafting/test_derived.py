"""``init --data`` recognizes derived columns, and input that does not mean what it seems to."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pandas as pd
import pytest

from tests.support.features.workbooks import write_workbook
from tondo.app.errors import BadInput
from tondo.app.projects.starter.service.from_tables import create_from_tables
from tondo.features.durations import DAY, MINUTE
from tondo.features.reading.format import Format


@pytest.fixture
def orders() -> pd.DataFrame:
    """Orders with random labels."""
    random = np.random.default_rng(0)
    return pd.DataFrame(
        {
            "customer_id": random.integers(1, 61, 900),
            "ordered_at": pd.date_range("2024-01-01", periods=900, freq="7h"),
            "amount": random.gamma(2, 30, 900).round(2),
            "y": random.integers(0, 2, 900),
        }
    )


def output(folder: Path, ahead: int = 0, **tables: pd.DataFrame) -> str:
    """Runs init on these tables and the files in the folder, and returns its output."""
    for name, table in tables.items():
        table.to_csv(folder / f"{name}.csv", index=False)
    return "\n".join(
        create_from_tables(folder / "p", "p", [folder], "y", format=Format(), ahead=ahead)
    )


@pytest.mark.sampled
@pytest.mark.parametrize("shift", [0, 1])
def test_running_labels_are_named_unless_shifted(
    tmp_path: Path, orders: pd.DataFrame, shift: int
) -> None:
    """The aggregates come from pandas."""
    orders = orders.set_index("ordered_at")
    labels = orders.groupby("customer_id").y
    columns = {
        "expanding": labels.transform(lambda s: s.expanding().mean().shift(shift)),
        "rolling": labels.transform(lambda s: s.rolling(5).sum().shift(shift)),
        "timed": labels.transform(lambda s: s.rolling("90D").mean().shift(shift)),
        "decayed": labels.transform(lambda s: s.ewm(span=7).mean().shift(shift)),
        "overall": orders.y.rolling(7).mean().shift(shift),
    }
    text = output(tmp_path, orders=orders.assign(**columns).reset_index())
    assert text.count("a running sum or mean") == (0 if shift else len(columns))


@pytest.mark.sampled
@pytest.mark.parametrize("period", "DWMQ")
def test_the_finer_time_wins(tmp_path: Path, orders: pd.DataFrame, period: str) -> None:
    """The start of a period is earlier, but is not when a row happened."""
    orders["period"] = orders.ordered_at.dt.to_period(period).dt.start_time
    assert "Time:    ordered_at" in output(tmp_path, orders=orders)


@pytest.mark.parametrize("ahead", [MINUTE, DAY])
def test_the_horizon_is_stated(tmp_path: Path, orders: pd.DataFrame, ahead: int) -> None:
    """One below the step is questioned."""
    sales = pd.DataFrame({"date": pd.date_range("2022-01-01", periods=900), "y": orders.amount})
    text = output(tmp_path, ahead, sales=sales)
    assert "the forecast for 1d after the last complete day" in text
    assert ("? --ahead is" in text) == (ahead < DAY)


@pytest.mark.parametrize("folder", ["", "orders"])
def test_a_file_without_header_is_named(tmp_path: Path, orders: pd.DataFrame, folder: str) -> None:
    """Even if it is the first."""
    (tmp_path / folder).mkdir(exist_ok=True)
    for part in range(3):
        orders[part::3].to_csv(
            tmp_path / folder / f"orders_{part}.csv", index=False, header=part > 0
        )
    with pytest.raises(BadInput, match=r"orders_0\.csv seems to have no header"):
        output(tmp_path)


def test_half_converted_dates_are_refused(tmp_path: Path, orders: pd.DataFrame) -> None:
    """Days up to 12 became months."""
    rows = [
        [f"{at:%d/%m/%Y}" if at.day > 12 else at.replace(month=at.day, day=at.month), amount, y]
        for at, amount, y in zip(orders.ordered_at, orders.amount, orders.y, strict=True)
    ]
    write_workbook(tmp_path / "orders.xlsx", {"orders": [["date", "amount", "y"], *rows]})
    with pytest.raises(BadInput, match="day and month of date may be swapped"):
        output(tmp_path)
