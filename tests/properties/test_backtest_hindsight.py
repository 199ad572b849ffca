"""Nothing that became known after a fold's date changes its model, and earlier data does."""

from __future__ import annotations

from datetime import timedelta
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np
import pyarrow.parquet as pq
import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from tests.support.app.backtest_shop import DELAYED, FAMILY, ROLLING, BacktestShop, Row, sale_rows
from tests.support.app.labeled_shop import day
from tests.support.findings.texts import finding_texts

pytestmark = pytest.mark.thorough
_WINDOW = "within=f.days(4), wait=f.days(1), on=buyer"
_RECIPES = {
    "delay": (DELAYED, "refit=True, half_life=f.days(9)", ROLLING),
    "known_at": (
        'label="kind", label_known_at="settled"',
        'answer="classes", refit="all"',
        ROLLING,
    ),
    "events": (f"label=Label(sales, f.count() > 0, {_WINDOW})", "", 'RandomSplit("buyer_id")'),
    "grid": (
        "every=f.days(2), active_within=f.days(9), "
        f'label=Label(credits, f.sum(f.col("amount")), {_WINDOW})',
        'answer="value", refit="all"',
        ROLLING,
    ),
}


def _history(seed: int) -> list[Row]:
    """Returns sales at whole days, so that many are tied, some of which arrive late."""
    rng, rows = np.random.default_rng(seed), sale_rows(0, 90, 1_200, seed)
    for row in rows:
        row["at"] = row["at"].replace(hour=0, minute=0, second=0, microsecond=0)
        row["arrived"] = row["at"] + timedelta(days=int(rng.choice([0, 0, 0, 0, 1, 12])))
    return rows


def _credits(sales: list[Row], **changes: Any) -> list[Row]:
    names = ("buyer_id", "at", "arrived", "amount")
    return [{**{name: row[name] for name in names}, "is_before": False, **changes} for row in sales]


def _create_shop(folder: Path, recipe: str, sales: list[Row]) -> BacktestShop:
    # Without the cache, equal digests come from training twice.
    shop = BacktestShop.create(folder, sales, TONDO_TRAINING_CACHE_BYTES="0")
    label, options, split = _RECIPES[recipe]
    options = f'map_keys=8, parameters={{"subsample": 0.6}}, {options}'
    shop.define(label, options, split=split, service="profile")
    shop.load("credits", _credits(sales))
    shop.load("tiers", [{"buyer_id": f"buyer-{n:03}", "tier": f"t{n % 3}"} for n in range(100)])
    return shop


def _fold(shop: BacktestShop, date: float) -> tuple[Any, Any]:
    """Returns the model and the baseline's prediction, or None if no row was scored."""
    path = shop.home.parent / "rows.parquet"
    result = shop.backtest(date, date + 7, predictions=path)
    assert not result["resumed_folds"]
    return result["periods"][0]["model"], next(
        iter(pq.read_table(path)["baseline"].to_pylist()), None
    )


@pytest.mark.parametrize("recipe", _RECIPES)
@settings(max_examples=2, deadline=None, phases=[Phase.reuse, Phase.generate])
@given(
    seed=st.integers(0, 1_000),
    date=st.integers(112, 140).map(lambda half_days: half_days / 2),
    lag=st.sampled_from([timedelta(0), timedelta(hours=5), timedelta(days=9)]),
)
def test_a_fold_depends_only_on_what_was_known(
    recipe: str, seed: int, date: float, lag: timedelta
) -> None:
    rng, sales, later = np.random.default_rng(seed), _history(seed), day(date) + lag
    known = [row for row in sales if row["arrived"] < day(date)]
    # Rows that were known get other labels, if those were not.
    relabeled = [
        row
        | ({"returned": not row["returned"]} if row["at"] >= day(date - 3) else {})
        | ({"settled": later} if row["settled"] >= day(date) else {})
        for row in known
    ]
    # Other events, from before the data starts until after it ends. They bring new entities,
    # classes, categories and map keys, and longer lists.
    unknown = [
        row
        | {"arrived": max(row["at"], later), "kind": f"new-{rng.integers(9)}"}
        | ({"buyer_id": f"new-{rng.integers(9)}"} if rng.random() < 0.3 else {})
        for row in sale_rows(-20, 100, 900, seed + 1)
    ]
    copies = [row | {"arrived": later, "amount": 0.0, "returned": True} for row in known[::3]]
    changed_sales = [*relabeled, *unknown, *copies[::2]]
    rng.shuffle(changed_sales)  # type: ignore[arg-type]
    with TemporaryDirectory() as folder:
        expected = _fold(_create_shop(Path(folder, "a"), recipe, sales), date)
        shop = _create_shop(Path(folder, "b"), recipe, changed_sales)
        shop.load("sales", [*copies[1::2], *sale_rows(date + 1, 90, 900, seed + 2)])
        shop.load("credits", _credits(known[::2], arrived=later, is_before=True))
        shop.load("tiers", [{"buyer_id": f"buyer-{n:03}", "tier": "new"} for n in range(50)])
        model, baseline = _fold(shop, date)
        assert model == expected[0]
        # With label_known_at, rows that arrive months late make the period look immature.
        assert baseline == expected[1] or (recipe == "known_at" and baseline is None)

        shop.load("sales", sale_rows(date - 35, date - 25, 60, seed + 3))
        assert _fold(shop, date)[0]["digest"] != expected[0]["digest"]


def test_a_label_counts_only_if_it_was_known_before_the_date(tmp_path: Path) -> None:
    shop = BacktestShop.create(tmp_path)
    shop.define('label="returned", label_known_at="settled"', 'refit="all"')
    model, _ = _fold(shop, 56)
    late, timely = sale_rows(40, 41, 2, seed=1)
    shop.load("sales", [late | {"buyer_id": "x", "settled": day(56)}])
    assert shop.backtest(56, 63)["periods"][0]["model"] == model
    shop.load("sales", [timely | {"buyer_id": "y", "settled": day(56) - timedelta(microseconds=1)}])
    new_model, _ = _fold(shop, 56)
    assert new_model["train"]["rows"] == model["train"]["rows"] + 1
    assert new_model["digest"] != model["digest"]


def test_events_at_the_very_date_of_a_fold_are_in_none_of_its_labels(tmp_path: Path) -> None:
    """In a table of dates, they stand for the whole first day of the scored period."""
    sales = [row | {"arrived": row["at"]} for row in _history(0)]
    label = "label=Label(sales, f.count(), within=f.days(4), wait=0, on=buyer)"
    shop = BacktestShop.create(tmp_path, sales)
    shop.define(label, 'answer="value", refit="all"')
    model, _ = _fold(shop, 56)
    more_sales = [row | {"at": day(56), "arrived": day(56)} for row in sale_rows(56, 57, 300, 1)]
    shop.load("sales", more_sales)
    assert shop.backtest(56, 63)["periods"][0]["model"] == model


def test_events_that_fill_a_hole_later_do_not_change_a_fold(tmp_path: Path) -> None:
    sales, models = sale_rows(0, 90, 2_500), []
    present = [row for row in sales if not day(18) <= row["at"] < day(26)]
    backfill = [row | {"arrived": day(61)} for row in sales if day(18) <= row["at"] < day(26)]
    label = f"every=f.days(1), active_within=f.days(20), label=Label(sales, f.count(), {_WINDOW})"
    for name, rows in {"hole": present, "filled": present + backfill}.items():
        shop = BacktestShop.create(tmp_path / name, rows)
        shop.define(label, 'answer="value", refit="all"', service="profile")
        shop.load("credits", _credits(present))
        shop.load("tiers", [{"buyer_id": "buyer-000", "tier": "t"}])
        models.append(_fold(shop, 56))
    assert models[0] == models[1]


def test_periods_with_only_quick_outcomes_are_not_scored(tmp_path: Path) -> None:
    """Returns settle in a day and kept sales in 20, so the last 20 days have only returns."""
    sales = sale_rows()
    sales = [r | {"settled": r["at"] + timedelta(days=1 if r["returned"] else 20)} for r in sales]
    shop = BacktestShop.create(tmp_path, [row for row in sales if row["settled"] < day(112)])
    split = "RollingSplit(f.days(14), f.days(5), f.days(5))"
    shop.define('label="returned", label_known_at="settled"', 'metric="logloss"', split=split)
    periods = shop.backtest(84, 112)["periods"]
    assert [each["status"] for each in periods] == ["scored", "partial", "immature", "immature"]
    assert periods[1]["rows"] == pytest.approx(
        sum(day(91) <= r["at"] < day(92) for r in sales), abs=6
    )
    assert [each["rows"] for each in periods[2:]] == [0, 0]


def test_dates_are_midnight_in_the_zone_of_the_rows(tmp_path: Path) -> None:
    shop = BacktestShop.create(tmp_path)
    label = f'every=f.days(1), zone="America/New_York", label=Label(sales, f.count(), {_WINDOW})'
    shop.define(label, 'answer="value"', service="profile")
    shop.load("credits", _credits(sale_rows()))
    shop.load("tiers", [{"buyer_id": "buyer-000", "tier": "t"}])
    result = shop.client.backtest(FAMILY, every="1mo", start="2024-03-01", end="2024-04-01")
    periods = [(each["start"], each["end"]) for each in result["periods"]]
    assert periods == [("2024-03-01T05:00:00Z", "2024-04-01T04:00:00Z")]


def test_rewritten_history_gets_a_warning(tmp_path: Path) -> None:
    shop = _create_shop(tmp_path, "delay", _history(0))
    before = shop.backtest(56, 63)
    assert "tiers has no event times" in str(finding_texts(before))
    assert "--replace" not in str(finding_texts(before))
    shop.load("sales", sale_rows(60, 61, 30, seed=1), replace=f"{day(60):%F}")
    after = shop.backtest(56, 63)
    assert after["periods"][0]["model"] == before["periods"][0]["model"]
    assert "lake.sales were corrected with --replace" in str(finding_texts(after))
