"""The leak check on hourly readings: gaps that are filled, rounding ties and dropped rows."""

from __future__ import annotations

from datetime import datetime
from pathlib import Path

import numpy as np
import pytest

import tondo.features as f
from tests.support.features.derived_lake import HOUR, DerivedLake, derived
from tondo.features.derived.leaks.report import LeakFound, LookbackTooShort
from tondo.features.durations import DAY

pytestmark = pytest.mark.thorough

READINGS = f.Source(
    "readings", table="lake.readings", event_time="t", schema={"k": int, "t": datetime, "x": float}
)
TRIPS = f.Source(
    "trips", table="lake.trips", event_time="t", schema={"id": int, "k": int, "t": datetime}
)
HOURS = 720
FILLED = """SELECT id, trips.t, coalesce(a.x, b.x) AS v FROM trips
    LEFT JOIN readings a ON a.k = trips.k % 3 AND a.t = date_trunc('hour', trips.t)
    LEFT JOIN readings b ON b.k = trips.k % 3
        AND b.t = date_trunc('hour', trips.t) {} INTERVAL 1 HOUR"""
MEAN = "avg(x) OVER (PARTITION BY k ORDER BY t RANGE INTERVAL 47 HOUR PRECEDING)"


def readings() -> list[tuple[int, int, float | None]]:
    random = np.random.default_rng(0)
    return [
        (k, n * HOUR, random.integers(150, 250) * 24 / 100) for n in range(HOURS) for k in range(3)
    ]


def rounded(value: str, lookback: int | None) -> f.Source:
    return derived(
        f"SELECT k, t, round({value}, 2) AS v FROM readings", READINGS, lookback=lookback
    )


def notes(lake: DerivedLake, source: f.Source) -> str:
    report = lake.derive(source, check=True).check
    assert report is not None
    assert report.status == "passed"
    assert not report.has_unverified_lookback
    return " ".join(map(str, report.notes))


@pytest.fixture
def lake(tmp_path: Path) -> DerivedLake:
    lake = DerivedLake(tmp_path)
    lake.add([(n, n % 60, n // 6 * HOUR + HOUR // 4) for n in range(6 * HOURS)], TRIPS)
    return lake


@pytest.mark.parametrize("is_null", [False, True])
def test_a_gap_may_be_filled_only_from_the_past(lake: DerivedLake, is_null: bool) -> None:
    rows = readings()
    k, time, _ = rows.pop(1_000)
    lake.add([*rows, (k, time, None)] if is_null else rows, READINGS)
    with pytest.raises(LeakFound, match="column 'v'"):
        notes(lake, derived(FILLED.format("+"), TRIPS, READINGS))
    assert not notes(lake, derived(FILLED.format("-"), TRIPS, READINGS))


def test_rounding_ties_pass_in_full_and_incremental_runs(lake: DerivedLake) -> None:
    for rows in (readings()[:-200], readings()[-200:]):
        lake.add(rows, READINGS)
        assert "'v' has rounding errors" in notes(lake, rounded(MEAN, 2 * DAY))


def test_ties_do_not_hide_other_changes_to_the_last_digit(lake: DerivedLake) -> None:
    lake.add(readings(), READINGS)
    with pytest.raises(LeakFound, match="column 'v'"):
        notes(lake, rounded(f"{MEAN} + avg(x) OVER () / 500", None))
    with pytest.raises(LookbackTooShort, match="column 'v'"):
        notes(lake, rounded(f"{MEAN} / 100", 40 * HOUR))


@pytest.mark.parametrize("columns", ["id, t", "t"])
def test_keeping_the_last_row_warns_without_its_key(lake: DerivedLake, columns: str) -> None:
    lake.add([(9_000, 0, 300 * HOUR + HOUR // 8)], TRIPS)
    query = f"""SELECT {columns} FROM trips
        QUALIFY row_number() OVER (PARTITION BY k, date_trunc('hour', t) ORDER BY t DESC) = 1"""
    assert "nothing followed it" in notes(lake, derived(query, TRIPS))


def test_an_id_that_is_passed_through_is_not_blamed(lake: DerivedLake) -> None:
    query = "SELECT id, t, dense_rank() OVER (ORDER BY if(id = 4000, -1, k)) AS v FROM trips"
    with pytest.raises(LeakFound, match="in column 'v'\n"):
        notes(lake, derived(query, TRIPS))
