"""A forecast sees exactly the rows that are at least ``--ahead`` old."""

import re
import runpy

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
@pytest.mark.parametrize("has_gaps", [False, True])
def test_lags_equal_those_by_position(
    draft, random, frequency, ahead, zone, shift, seasons, has_gaps
):
    """Gaps in another series make the lags follow the clock."""
    rows = series(random, frequency, 760 if frequency in ("D", "h", "15min") else 120)
    rows = rows[(rows.index % 20 != 9) | (not has_gaps)]
    project = draft({"sales": rows}, ahead=ahead, format=Format(times=zone))
    assert ("before_last" not in project.definitions) == has_gaps
    rows = rows[rows.store_id == 0]
    actual = features(project, rows, zone)
    np.testing.assert_allclose(actual.y_last, rows.y.shift(shift))
    np.testing.assert_allclose(actual.y_mean_last_3, rows.y.shift(shift).rolling(3, 1).mean())
    lags = [int(name[6:]) for name in actual if name.startswith("y_lag_")]
    assert {shift + 1, *seasons} <= {*lags}
    assert min(lags) > shift
    for lag in lags:
        np.testing.assert_allclose(actual[f"y_lag_{lag}"], rows.y.shift(lag), err_msg=str(lag))
    assert {*project.questions} <= ({"missing-labels"} if has_gaps else set())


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


@pytest.mark.thorough
def test_a_growing_series_is_forecast_from_its_last_value(draft, random):
    """All test rows are above the training rows."""
    rows = series(random, "D", 400)
    steps = 2 + 6 * (rows.date.dt.day_of_week == 5) + random.normal(size=len(rows))
    rows["y"] = (1_000 * rows.store_id + steps.groupby(rows.store_id).cumsum()).round(2)
    project = draft({"sales": rows}, ahead=DAY)
    first = rows[rows.store_id == 0]
    actual = features(project, first)
    for lag in (2, 7, 8):
        expected = first.y.shift(lag) - first.y.shift()
        np.testing.assert_allclose(actual[f"y_lag_{lag}_minus_last"], expected)
    np.testing.assert_allclose(actual.y_seasonal_change, first.y.diff().shift(7), atol=1e-9)
    run = project.load().train(project.model.family, local=True)
    assert run["metrics"]["rmse"] < 1.25  # the noise is 1
    assert run["result"]["promotable"]
    assert [each["code"] for each in run["findings"]] == ["few-test-rows"]


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("frequency", "ahead", "has_gaps", "delays"),
    [
        ("MS", 30 * DAY, False, ["1h", "31D", "900D"]),
        ("h", DAY, False, ["1min", "48min", "5h"]),
        ("D", 3 * DAY, True, ["1h", "23h"]),
    ],
)
def test_a_request_gets_the_features_of_the_training_row(
    draft, random, frequency, ahead, has_gaps, delays
):
    """Without the service's lag, a view is read as in serving, some time after its last row."""
    rows = series(random, frequency, 400)
    rows = rows[(rows.index % 20 != 9) | (not has_gaps)]
    project = draft({"sales": rows}, ahead=ahead)
    rows, steps = rows[rows.store_id == 0], {"MS": 1, "h": 24, "D": 3}[frequency]
    expected = features(project, rows).iloc[-1].drop(["date", "store_id"])
    assert "last_month" in expected or "last_weekday" in expected
    view = runpy.run_path(str(project.folder / "definitions.py"))["store_sales"]
    known = rows[:-steps].assign(date=rows.date.dt.tz_localize("UTC"))
    for delay in delays:
        served = view.test(known.to_dict("records"), at=known.date.max() + pd.Timedelta(delay))
        assert served == pytest.approx(expected.to_dict())


def test_no_feature_depends_on_when_the_forecast_is_requested(draft, random):
    opened = pd.to_datetime(["2001-02-03", "2005-06-07", "2003-01-09"])
    stores = {"store_id": range(3), "opened_at": opened, "area": [80, 300, 120]}
    project = draft({"sales": series(random, "D", 99, stores=3), "stores": stores}, ahead=DAY)
    assert project.reads("area")
    assert "query_time" not in project.definitions
    assert "uncertain-time" not in project.said


def test_the_age_of_a_kept_date_is_reported(draft, random):
    sales = series(random, "D", 99, stores=3)
    sales["promoted_at"] = sales.date - pd.to_timedelta(random.integers(1, 30, len(sales)), "D")
    project = draft({"sales": sales}, ahead=DAY, time="date", keep="promoted_at")
    assert "? days_since_promoted_at would be computed for the forecast's date" in project.said
