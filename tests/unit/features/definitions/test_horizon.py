"""A horizon's times agree with pandas' calendar, in both directions."""

import numpy as np
import pandas as pd
import pytest

import tondo.features as f
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.serial import to_data

CALENDARS = [
    ("D", {"step": f.days(1)}),
    ("D", {"step": f.days(1), "zone": "America/Santiago"}),
    ("W-MON", {"step": f.days(7), "zone": "Europe/Berlin"}),
    ("W-SAT", {"step": f.days(7), "anchor": "2020-02-01", "zone": "Australia/Adelaide"}),
    ("15min", {"step": f.minutes(15)}),
    ("MS", {"step": "1mo", "zone": "Asia/Tokyo"}),
    ("QS-FEB", {"step": "1q", "anchor": "2020-02-01T00:00Z"}),
]


@pytest.mark.parametrize(("frequency", "options"), CALENDARS)
def test_times_follow_the_calendar(frequency, options):
    random, step = np.random.default_rng(3), options["step"]
    ahead = {"1mo": "9mo", "1q": "9q"}.get(step) or 9 * step
    horizon = f.Horizon(ahead, shortest=step, **options)
    assert from_data(to_data(horizon)) == horizon
    starts = pd.date_range("2021-01-01", periods=400, freq=frequency)
    starts = starts.tz_localize(options.get("zone", "UTC"), nonexistent="shift_forward")
    starts = starts.as_unit("us").asi8
    periods = random.integers(10, 380, 300)
    times = np.where(
        periods % 3, random.integers(starts[periods], starts[periods + 1]), starts[periods]
    )
    for steps in horizon.steps:
        assert horizon.parse(horizon.format(steps)) == steps
        assert (horizon.made_at(times, steps) == starts[periods - steps + 1]).all()
        assert (horizon.forecast_times(times, steps) == starts[periods + steps - 1]).all()
    view = f.RequestView("r", request={}, features={"n": horizon.period(f.forecast_time())})
    numbers = [view.test({"forecast_time": int(time)}, at=0)["n"] for time in times[:60]]
    assert len({*(numbers - periods[:60])}) == 1


@pytest.mark.parametrize(
    ("ahead", "options", "message"),
    [
        (f.hours(36), {"step": f.days(1)}, "not a multiple"),
        (f.days(30), {"step": "1mo"}, "not a multiple"),
        (f.days(1), {"step": f.days(1), "shortest": f.days(2)}, "1 to 400 steps"),
        (f.days(401), {"step": f.days(1), "shortest": f.days(1)}, "1 to 400 steps"),
        (f.days(2), {"step": None, "shortest": f.days(1)}, "need a step"),
        (f.minutes(1), {"step": f.seconds(1)}, "under a minute"),
    ],
)
def test_an_invalid_horizon_is_refused(ahead, options, message):
    with pytest.raises(f.DefinitionError, match=message):
        f.Horizon(ahead, **options)
