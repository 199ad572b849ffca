"""The leak check's messages, its incremental runs, and the cases that it cannot decide."""

from __future__ import annotations

from datetime import datetime
from pathlib import Path
from typing import Any

import numpy as np
import pytest

import tondo.features as f
from tests.support.features.leak_shop import START, Shop
from tondo.features.derived.leaks.report import LeakFound, LookbackTooShort
from tondo.features.durations import DAY, HOUR, MINUTE, SECOND
from tondo.features.offline.tables.derived_state import read_state

pytestmark = pytest.mark.thorough

SALES = f.Source(
    "sales", table="lake.sales", event_time="ts", schema={"id": int, "x": float, "ts": datetime}
)
AT_FIRST_LINE = "SELECT id, min(ts) AS ts, sum(x) AS total FROM sales GROUP BY id"
AT_LAST_LINE = AT_FIRST_LINE.replace("min", "max")


@pytest.fixture
def shop(tmp_path: Path) -> Shop:
    return Shop(tmp_path)


def sell(shop: Shop, ids: Any, offsets: Any, x: Any = None) -> None:
    values = np.full(len(ids), 2.5) if x is None else x
    shop.load(SALES, {"id": ids, "x": values, "ts": START + np.array(offsets)})


def table(query: str, lookback: int | None = None) -> f.Source:
    derived = f.Select(query, inputs=[SALES], lookback=lookback)
    return f.Source("totals", table="lake.totals", event_time="ts", derived=derived)


def test_a_leak_shows_both_values_and_publishes_nothing_until_the_hint_is_followed(
    shop: Shop,
) -> None:
    sell(shop, [7, 7, 8], [0, MINUTE, HOUR])
    with pytest.raises(LeakFound) as error:
        shop.check(table(AT_FIRST_LINE))
    assert error.value.what.splitlines() == [
        "source 'totals' sees the future in column 'total'",
        "Of the rows that claim to be available by 2025-01-01T00:00:00Z, 1 of 1 cannot be "
        "computed from the inputs available by then.",
        "  row: ts=2025-01-01T00:00:00Z, id=7",
        "  from all inputs: total=5.0",
        "  from the inputs by then: total=2.5",
    ]
    assert "return max(ts)" in error.value.hint
    assert read_state(shop.lake, "lake.totals") is None
    report = shop.check(table(AT_LAST_LINE))
    assert report.status == "passed"
    assert "reveals that nothing followed" in str(report.notes[0])
    assert "up to 1min after" in str(report.notes[0])
    assert shop.check(table(AT_LAST_LINE), full=True) == report


@pytest.mark.parametrize(
    ("query", "note"),
    [
        ("FROM sales WHERE x < 0", "no rows"),
        ("FROM sales WHERE id = 2", "No row claims"),
        ("FROM sales QUALIFY if(count(*) OVER () < 3, error('too few'), true)", "too few"),
    ],
)
def test_comparing_nothing_is_not_a_pass(shop: Shop, query: str, note: str) -> None:
    sell(shop, [0, 1, 2], [0, HOUR, DAY])
    report = shop.check(table(query))
    assert (report.status, report.rows_compared) == ("inconclusive", 0)
    assert note in str(report.notes[0])


def test_an_incremental_run_checks_only_the_changed_days(shop: Shop) -> None:
    source = table(AT_FIRST_LINE, f.hours(1))
    sell(shop, np.arange(2_400), np.arange(2_400) * HOUR)
    assert shop.check(source).rows_compared == 2_399
    sell(shop, [5_000], [100 * DAY])
    assert 0 < shop.check(source).rows_compared <= 48
    sell(shop, [1_000], [1_000 * HOUR + SECOND])
    with pytest.raises(LeakFound, match="id=1000"):
        shop.check(source)


def test_an_incremental_run_notices_a_row_beyond_the_lookback(shop: Shop) -> None:
    source = table(AT_LAST_LINE, f.hours(1))
    sell(shop, np.arange(240), np.arange(240) * HOUR)
    shop.check(source)
    sell(shop, [200], [260 * HOUR])
    with pytest.raises(LookbackTooShort, match="column 'total'"):
        shop.check(source)


def test_a_basket_may_finish_on_a_day_that_is_not_recomputed(shop: Shop) -> None:
    source = table(AT_LAST_LINE, f.hours(1))
    sell(shop, [1, 2, 3, 2, 4], [0, 6 * DAY - MINUTE, 6 * DAY - SECOND, 6 * DAY + MINUTE, 20 * DAY])
    shop.check(source)
    sell(shop, [5], [5 * DAY + 12 * HOUR])
    assert shop.check(source).status == "passed"


def test_a_time_that_is_rounded_down_is_not_blamed_on_later_rows(shop: Shop) -> None:
    sell(shop, [1, 2], [SECOND, HOUR + SECOND])
    with pytest.raises(LeakFound) as error:
        shop.check(table("SELECT id, date_trunc('hour', ts) AS ts FROM sales"))
    assert "round or shift" in error.value.hint
    assert "later rows" not in error.value.hint


def test_the_key_of_an_absent_group_is_not_named_as_a_leak(shop: Shop) -> None:
    sell(shop, [1, 1, 2], [0, HOUR, HOUR], [1.0, 2.0, 4.0])
    with pytest.raises(LeakFound, match="in column 'x'\n"):
        shop.check(table("SELECT id, date_trunc('day', ts) ts, sum(x) x FROM sales GROUP BY 1, 2"))


def test_the_last_event_of_a_day_gets_a_warning_until_it_is_delayed(shop: Shop) -> None:
    sell(shop, [1, 1, 2], [HOUR, 20 * HOUR, 3 * DAY])
    query = "SELECT id, max(ts) {} AS ts FROM sales GROUP BY id, sales.ts::DATE"
    assert "up to 19h after" in str(shop.check(table(query.format(""))).notes[0])
    assert not shop.check(table(query.format("+ INTERVAL 1 DAY"))).notes


def test_one_session_that_grows_for_days_is_tolerated(shop: Shop) -> None:
    sell(shop, np.arange(1_000), np.arange(1_000) * 10 * MINUTE)
    sell(shop, np.full(500, -1), np.arange(500) * 10 * MINUTE + SECOND)
    assert shop.check(table(AT_LAST_LINE)).status == "passed"


def test_slight_and_rare_leaks_are_found_in_millions_of_rows(shop: Shop) -> None:
    ids = np.arange(3_000_000)
    ids[123_457] -= 1
    sell(shop, ids, np.arange(len(ids)) * SECOND, np.random.default_rng(0).normal(1e4, 1, len(ids)))
    with pytest.raises(LeakFound, match="column 'ratio'"):
        shop.check(table("SELECT ts, x / (SELECT avg(x) FROM sales) AS ratio FROM sales"))
    with pytest.raises(LeakFound, match="id=123456"):
        shop.check(table(AT_FIRST_LINE))
