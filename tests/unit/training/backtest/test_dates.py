"""The periods of a backtest follow the calendar."""

from itertools import pairwise

import pandas as pd
import pytest

from tondo.features.durations import DAY, SECOND
from tondo.features.errors import BadInput
from tondo.training.backtest.dates import Calendar


def micros(time, zone=None):
    return pd.Timestamp(time, tz=zone).value // 1000


@pytest.mark.parametrize("zone", [None, "Europe/Berlin", "Australia/Sydney"])
@pytest.mark.parametrize(("every", "frequency"), [("1mo", "MS"), ("3mo", "QS"), (7 * DAY, "W-MON")])
def test_periods_equal_those_of_pandas(every, frequency, zone):
    dates = pd.date_range(end="2024-11-20", periods=13, freq=frequency, tz=zone or "UTC")
    edges, labeled_until = [micros(date) for date in dates], micros("2024-11-20")
    expected = list(pairwise(edges))
    for start, end in [(None, None), (edges[0], edges[-1]), (None, edges[-1])]:
        assert Calendar(every, start, end, zone).periods(labeled_until) == expected
    assert Calendar(every, edges[0], None, zone).periods(labeled_until)[:-1] == expected


def test_too_many_periods_and_none_are_refused():
    with pytest.raises(BadInput, match="maximum of 1,000"):
        Calendar(SECOND, micros("2020-01-01")).periods(micros("2024-01-01"))
    with pytest.raises(BadInput, match="labeled rows end"):
        Calendar("1mo", micros("2025-01-01")).periods(micros("2024-01-01"))
