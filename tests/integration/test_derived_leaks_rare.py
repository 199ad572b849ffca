"""The leak check finds mistakes that affect few rows, or rows far from the changed days."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime
from pathlib import Path

import numpy as np
import pytest

import tondo.features as f
from tests.support.features.derived_lake import HOUR, LINES, DerivedLake, derived
from tondo.features.derived.leaks import history
from tondo.features.derived.leaks.report import LeakFound, LookbackTooShort
from tondo.features.durations import DAY

pytestmark = pytest.mark.thorough

REFUNDS = replace(LINES, name="refunds", table="lake.refunds")
VISITS = f.Source(
    "visits",
    table="lake.visits",
    event_time="t",
    schema={"id": int, "k": int, "t": datetime, "x": float},
)
WINDOW = "OVER (PARTITION BY k ORDER BY t RANGE BETWEEN {} AND INTERVAL {} FOLLOWING)"
# Each affects about one row in a thousand.
RARE_LEAKS = {
    "next_minute": f"avg(x) {WINDOW.format('CURRENT ROW', '1 MINUTE')}",
    "past_and_next_minute": f"avg(x) {WINDOW.format('UNBOUNDED PRECEDING', '1 MINUTE')}",
    "hour_later": f"coalesce(avg(x) {WINDOW.format('INTERVAL 1 HOUR FOLLOWING', '61 MINUTE')}, x)",
    "backfill": "if(id % 1000 = 0, lead(x) OVER (PARTITION BY k ORDER BY t), x)",
    "past_and_some_next": f"""avg(x) FILTER (id % 5 = 0)
        {WINDOW.format("UNBOUNDED PRECEDING", "5 MINUTE")}""",
}
JOINS = {
    "null": "SELECT k, r.t, l.x FROM refunds r LEFT JOIN lines l USING (k)",
    "dropped_row": "SELECT k, r.t, l.x FROM refunds r JOIN lines l USING (k)",
    "old_row": """SELECT k, l.t + INTERVAL 1 DAY AS t, r.x
        FROM lines l LEFT JOIN refunds r USING (k)""",
}


@pytest.mark.parametrize("name", RARE_LEAKS)
def test_a_rare_leak_is_found_without_its_key(tmp_path: Path, name: str) -> None:
    lake, random = DerivedLake(tmp_path), np.random.default_rng(0)
    rows = [
        (n, random.integers(60), int(random.integers(60 * DAY)), random.random())
        for n in range(6_000)
    ]
    lake.add(rows, VISITS)
    with pytest.raises(LeakFound, match="column 'v'"):
        lake.derive(derived(f"SELECT t, {RARE_LEAKS[name]} AS v FROM visits", VISITS), check=True)


def refunded_orders(folder: Path, query: str) -> tuple[DerivedLake, f.Source]:
    lake, source = DerivedLake(folder), derived(query, LINES, REFUNDS, lookback=DAY)
    lake.add([(n, n * HOUR, n) for n in range(2_000)])
    lake.add([(n, (n + 1) * HOUR, n) for n in range(0, 2_000, 10)], REFUNDS)
    lake.derive(source)
    return lake, source


@pytest.mark.parametrize("cheap_rows", [0, history.CHEAP_SQL_ROWS])
@pytest.mark.parametrize("name", JOINS)
def test_a_refund_of_an_old_order_publishes_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, cheap_rows: int
) -> None:
    monkeypatch.setattr(history, "CHEAP_SQL_ROWS", cheap_rows)
    lake, source = refunded_orders(tmp_path, JOINS[name])
    rows = lake.rows()
    lake.add([(5, 2_001 * HOUR, 5)], REFUNDS)
    with pytest.raises(LookbackTooShort, match="k=5"):
        lake.derive(source, check=True)
    assert lake.rows() == rows


def test_a_large_table_is_verified_as_it_grows_or_ages_and_otherwise_says_so(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(history, "CHEAP_SQL_ROWS", 0)
    lake, source = refunded_orders(tmp_path, JOINS["null"])

    def is_verified(orders: range) -> bool:
        lake.add([(n, 2_000 * HOUR + n, n) for n in orders])
        report = lake.derive(source, check=True).check
        assert report is not None
        assert report.status == "passed"
        return "lookback not verified" not in report.summary

    assert not is_verified(range(2_000, 2_001))
    assert is_verified(range(3_000, 3_250))
    lake.clock.advance(30 * DAY)
    assert is_verified(range(4_000, 4_001))
