"""``init`` says where data may mean something else, and its hints work."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pandas as pd
import pytest

from tondo.app.errors import BadInput
from tondo.app.projects.draft.project import draft_project
from tondo.features.reading.format import Format


def _orders() -> pd.DataFrame:
    random = np.random.default_rng(1)
    seconds = pd.to_timedelta(np.sort(random.integers(0, 360 * 86400, 600)), unit="s")
    return pd.DataFrame(
        {
            "customer_id": random.integers(1, 60, 600),
            "ordered_at": pd.Timestamp("2020-01-01") + seconds,
            "amount": random.gamma(3, 30, 600).round(2),
            "returned": random.choice(["yes", "no"], 600),
        }
    )


def _init(folder: Path, **tables: pd.DataFrame) -> str:
    folder.mkdir(exist_ok=True)
    for name, table in tables.items():
        table.to_parquet(folder / f"{name}.parquet", index=False)
    paths = sorted(folder.iterdir())
    return "\n".join(draft_project(folder / "p", "p", paths, "returned", format=Format()))


@pytest.mark.parametrize("kind", ["zone", "business", "fortnight", "stray", "month", "day"])
def test_periods_longer_than_the_delay_are_named(tmp_path: Path, kind: str) -> None:
    """Plain days and months are delayed in full, and need no warning."""
    orders = _orders()
    months = orders.ordered_at.dt.to_period("M").dt.start_time
    stamps = {
        "zone": months.dt.tz_localize("Asia/Tokyo"),
        "business": months.map(pd.offsets.BDay().rollforward),
        "fortnight": orders.ordered_at.dt.floor("14D"),
        "stray": months.mask(months.index == 7, pd.Timestamp("2020-01-02")),
        "month": months,
        "day": orders.ordered_at.dt.floor("D"),
    }[kind]
    stats = orders.assign(period=stamps).groupby(["customer_id", "period"]).amount.sum()
    output = _init(tmp_path, orders=orders, stats=stats.rename("spent").reset_index())
    assert ("Check: stats has rows about every" in output) == (kind not in ("month", "day"))


def test_versions_that_are_one_number_are_named(tmp_path: Path) -> None:
    """The suggested spelling is read without a warning."""
    orders = _orders().assign(app=["3.1", "3.10", "3.9"] * 200)
    assert "like v3_10," in _init(tmp_path / "before", orders=orders)
    orders["app"] = ["v3_1", "v3_10", "v3_9"] * 200
    assert "Check: app" not in _init(tmp_path / "after", orders=orders)


def test_a_file_name_that_no_source_can_have_is_refused(tmp_path: Path) -> None:
    """Nothing is written."""
    with pytest.raises(BadInput, match="must be ASCII"):
        _init(tmp_path, **{"kjøp 1": _orders()})
    assert not (tmp_path / "p").exists()


def test_rows_with_an_unread_id_are_kept(tmp_path: Path) -> None:
    """Equal timestamps do not prove that rows are duplicates."""
    orders = pd.concat([_orders(), _orders()[::10]])
    orders["order_id"] = [b"\xff%d" % n for n in range(len(orders))]
    assert "init cannot read, and all of them count" in _init(tmp_path, orders=orders)


def test_a_class_of_only_the_newest_rows_is_named(tmp_path: Path) -> None:
    """With those cells empty, the outcome is a probability again."""
    orders = _orders()
    orders.loc[560:, "returned"] = "pending"
    output = _init(tmp_path / "before", orders=orders)
    assert "'pending' only in 40 of the newest" in output
    assert output.count("Check: returned is") == 1
    orders.loc[560:, "returned"] = None
    assert "The probability that" in _init(tmp_path / "after", orders=orders)
