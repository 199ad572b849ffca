"""Linked rows whose times are too early get a warning, whatever the cause."""

import numpy as np
import pandas as pd
import pytest

from tests.support.app.starter.doubts import make_orders, run_init


def calls(orders, times):
    """A call for each order, which tends to be longer if the order was returned."""
    minutes = (orders.returned == "yes") + np.random.default_rng(0).normal(5, 1, len(orders))
    return orders[["customer_id"]].assign(called_at=times, minutes=minutes)


@pytest.mark.sampled
@pytest.mark.parametrize("shift", ["-20s", "-40min", "-8h", "1s", "8h"])
def test_rows_that_only_matter_just_before_a_prediction(tmp_path, shift):
    """With their true, later times, there is no warning."""
    orders = make_orders()
    times = orders.ordered_at + pd.Timedelta(shift)
    output = run_init(tmp_path, orders=orders, calls=calls(orders, times))
    assert ("rows in calls from the last" in output) == shift.startswith("-")


@pytest.mark.sampled
@pytest.mark.parametrize("grid", ["6h", "h", "15min", "min", "s"])
def test_sparse_rounded_times(tmp_path, grid):
    """Times that are as precise as those of the orders are fine."""
    orders = make_orders()
    output = run_init(
        tmp_path, orders=orders, calls=calls(orders, orders.ordered_at.dt.floor(grid))
    )
    assert ("store the start of the next period" in output) == (grid != "s")


@pytest.mark.parametrize("zone", ["UTC", "America/Los_Angeles", None])
def test_dates_beside_times_with_a_zone(tmp_path, zone):
    """A local day may end hours after the UTC day."""
    orders = make_orders()
    daily = calls(orders, orders.ordered_at.dt.date)
    orders["ordered_at"] = orders.ordered_at.dt.tz_localize("UTC").dt.tz_convert(zone)
    assert ("calls have no time zone" in run_init(tmp_path, orders=orders, calls=daily)) == bool(
        zone
    )


def test_rows_that_lost_their_time_of_day(tmp_path):
    """Their hour would be 0."""
    orders = make_orders()
    orders.loc[400:, "ordered_at"] = orders.ordered_at.dt.floor("D")
    assert "exactly midnight" in run_init(tmp_path, orders=orders)
