"""A forecast sees exactly the rows that are at least ``--ahead`` old."""

import re

import numpy as np
import pandas as pd
import pytest

from tests.support.app.starter.structure import draft, random
from tondo.features.durations import DAY, HOUR, MINUTE
from tondo.features.reading.format import Format

__all__ = ["draft", "random"]


def series(random, frequency, periods, stores=2):
    dates = pd.date_range(end="2024-12-01", periods=periods, freq=frequency)
    rows = pd.MultiIndex.from_product([dates, range(stores)], names=["date", "store_id"])
    return rows.to_frame(index=False).assign(y=random.normal(50, 9, len(rows)).round(2))


def features(project, rows, zone="UTC"):
    """The features of the first store's rows, without the view's name."""
    spine = rows[["date", "store_id"]].assign(date=rows.date.dt.tz_localize(zone))
    joined = project.load().join(spine, "y_inputs", time="date").to_pandas()
    return joined.rename(columns=lambda name: name.rpartition("__")[2]).set_axis(rows.index)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("frequency", "ahead", "zone", "shift", "seasons"),
    [
        ("D", DAY, "Europe/Berlin", 1, [7, 364]),
        ("D", 7 * DAY, "Australia/Adelaide", 7, [14, 364]),
        ("D", 12 * HOUR, "UTC", 1, [7]),
        ("D", 36 * HOUR, "Europe/London", 2, [7]),
        ("h", HOUR, "UTC", 1, [24, 168]),
        ("h", 30 * HOUR, "UTC", 30, [48, 168]),
        ("15min", 20 * MINUTE, "UTC", 2, [96]),
        ("W", 5 * DAY, "UTC", 1, [52]),
        ("28D", 30 * DAY, "UTC", 2, [13]),
        ("MS", 16 * DAY, "UTC", 1, [12]),
        ("MS", 30 * DAY, "America/Denver", 1, [12]),
        ("MS", 365 * DAY, "UTC", 12, [24]),
        ("ME", 31 * DAY, "UTC", 1, [12]),
        ("BME", 60 * DAY, "UTC", 2, [12]),
        ("QS", 90 * DAY, "UTC", 1, [4]),
        ("YS", 365 * DAY, "UTC", 1, []),
    ],
)
def test_lags_equal_those_by_position(draft, random, frequency, ahead, zone, shift, seasons):
    rows = series(random, frequency, 760 if frequency in ("D", "h", "15min") else 120)
    project = draft({"sales": rows}, ahead=ahead, format=Format(times=zone))
    rows = rows[rows.store_id == 0]
    actual = features(project, rows, zone)
    np.testing.assert_allclose(actual.y_last, rows.y.shift(shift))
    np.testing.assert_allclose(actual.y_mean_last_3, rows.y.shift(shift).rolling(3, 1).mean())
    lags = [int(name[6:]) for name in actual if name.startswith("y_lag_")]
    assert {shift + 1, *seasons} <= {*lags}
    assert min(lags) > shift
    for lag in lags:
        np.testing.assert_allclose(actual[f"y_lag_{lag}"], rows.y.shift(lag), err_msg=str(lag))
    assert not project.questions


def test_a_missing_row_does_not_move_the_seasonal_lag(draft, random):
    rows = series(random, "D", 200, stores=1).sample(frac=0.9, random_state=0).sort_index()
    actual = features(draft({"sales": rows}, ahead=DAY, key="store_id"), rows)
    expected = rows.set_index("date").y.reindex(rows.date - pd.Timedelta(days=7))
    np.testing.assert_allclose(actual.y_lag_7, expected)


def test_irregular_rows_count_from_exactly_their_horizon(draft, random):
    minutes = np.cumsum(random.choice([10, 30, 60, 170], 400))
    times = pd.Timestamp("2024-01-01") + pd.to_timedelta(minutes, "min")
    rows = pd.DataFrame({"date": times, "store_id": 0, "y": random.random(400)})
    actual = features(draft({"sales": rows}, ahead=HOUR, key="store_id"), rows)
    known = rows.assign(date=rows.date + pd.Timedelta(hours=1))
    np.testing.assert_allclose(actual.y_last, pd.merge_asof(rows[["date"]], known, on="date").y)
    assert not re.search(r"y_lag_\d", " ".join(actual))
