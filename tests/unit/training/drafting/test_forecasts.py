"""A drafted forecast sees exactly the periods that are complete when it is made."""

import re

import numpy as np
import pandas as pd
import pyarrow as pa
import pytest

from tests.support.training.drafting.structure import draft, random
from tondo.features.durations import DAY, HOUR, MINUTE
from tondo.features.reading.format import Format
from tondo.training.rows.forecast_rows import repeat_for_horizons
from tondo.training.spine_definition import MADE_AT

__all__ = ["draft", "random"]


def series(random, frequency, periods, stores=2):
    dates = pd.date_range(end="2024-12-01", periods=periods, freq=frequency)
    rows = pd.MultiIndex.from_product([dates, range(stores)], names=["date", "store_id"])
    return rows.to_frame(index=False).assign(y=random.normal(50, 9, len(rows)).round(2))


def features(project, rows, zone="UTC"):
    """The features of the first store's rows, without the view's name."""
    spine = rows.drop(columns="y").assign(date=rows.date.dt.tz_localize(zone))
    horizon = project.model.spine.horizon
    spine = repeat_for_horizons(pa.table(spine.reset_index(drop=True)), "date", horizon)
    joined = project.load().join(spine, "y_inputs", time=MADE_AT).to_pandas()
    joined.index = rows.index.repeat(len(horizon.steps))
    return joined.rename(columns=lambda name: name.rpartition("__")[2])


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
    rows = series(random, frequency, 760 if frequency in ("D", "h", "15min") else 120)
    rows = rows[(rows.index % 20 != 9) | (not has_gaps)]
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
    assert {*project.questions} <= ({"missing-labels"} if has_gaps else set())


def test_a_missing_row_does_not_move_the_seasonal_lag(draft, random):
    rows = series(random, "D", 200, stores=1).sample(frac=0.9, random_state=0).sort_index()
    actual = features(draft({"sales": rows}, ahead=DAY, key="store_id"), rows)
    expected = rows.set_index("date").y.reindex(rows.date - pd.Timedelta(days=7))
    np.testing.assert_allclose(actual.y_lag_7, expected)


def test_irregular_rows_count_once_they_are_older_than_the_horizon(draft, random):
    minutes = np.cumsum(random.choice([10, 30, 60, 170], 400))
    times = pd.Timestamp("2024-01-01") + pd.to_timedelta(minutes, "min")
    rows = pd.DataFrame({"date": times, "store_id": 0, "y": random.random(400)})
    actual = features(draft({"sales": rows}, ahead=HOUR, key="store_id"), rows)
    known = rows.assign(date=rows.date + pd.Timedelta(hours=1))
    expected = pd.merge_asof(rows[["date"]], known, on="date", allow_exact_matches=False).y
    np.testing.assert_allclose(actual.y_last, expected)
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
    ("frequency", "step", "count", "zone"),
    [("D", DAY, 10, "Europe/Berlin"), ("h", HOUR, 30, "UTC"), ("MS", 30 * DAY, 3, "UTC")],
)
def test_a_lag_is_null_until_its_period_is_complete(draft, random, frequency, step, count, zone):
    rows = series(random, frequency, 400, stores=1)
    kept = rows[random.random(len(rows)) < 0.8]
    options = {"ahead": count * step, "shortest": step, "format": Format(times=zone)}
    actual = features(draft({"sales": kept}, key="store_id", **options), kept, zone)
    labels, steps = kept.y.reindex(rows.index), np.resize(range(1, count + 1), len(actual))
    lags = [int(name[6:]) for name in actual if name.startswith("y_lag_")]
    assert {1, count} <= {*lags}
    for lag in lags:
        expected = labels.shift(lag)[actual.index].where(steps <= lag)
        np.testing.assert_allclose(actual[f"y_lag_{lag}"], expected, err_msg=str(lag))
    np.testing.assert_allclose(actual.y_last, labels.ffill().reindex(actual.index - steps))


def test_rows_without_a_label_are_not_history(draft, random):
    rows = series(random, "D", 99, stores=1).assign(price=random.integers(1, 9, 99))
    rows["y"] = rows.y.where(random.random(99) < 0.7)
    actual = features(draft({"sales": rows}, ahead=DAY, key="store_id", keep="price"), rows)
    np.testing.assert_allclose(actual.price_last, rows.price.where(rows.y.notna()).ffill().shift())


def test_a_kept_date_is_as_old_as_on_the_day_that_is_forecast(draft, random):
    sales = series(random, "D", 99, stores=1)
    ages = random.integers(1, 30, len(sales))
    sales["promoted_at"] = (sales.date - pd.to_timedelta(ages, "D")).dt.tz_localize("UTC")
    project = draft(
        {"sales": sales}, ahead=7 * DAY, time="date", key="store_id", keep="promoted_at"
    )
    actual = features(project, sales)
    np.testing.assert_allclose(actual.days_since_promoted_at, ages)
    np.testing.assert_array_equal(actual.weekday, sales.date.dt.day_of_week)
    assert "uncertain-time" not in project.said
