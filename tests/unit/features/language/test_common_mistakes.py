"""Common mistakes get a warning or an error, with a hint that works."""

from __future__ import annotations

from datetime import date, datetime, timedelta
from typing import Any

import polars as pl
import pytest

import tondo.features as f
from tests.support.features.four_events import AT, SOURCE, value, view

MIDNIGHT = "t.in_zone(NY).truncate('day')"


@pytest.mark.parametrize(
    ("code", "hint"),
    [
        ("t.hour == 3", ".hour()"),
        ("3 < t.hour", ".hour()"),
        ("t.month.is_in([1])", ".month()"),
        ("f.last(s.lower)", ".lower()"),
        ("f.count() == f.last(t).day", ".day()"),
        ("f.query_time - f.last(t)", "query_time()"),
        ("f.previous(x, 2)", "k=3"),
        ("f.distinct(s, n)", "pairs"),
        ("f.max(x, 0)", "greatest"),
        ("f.decayed_mean(x, halflife=days(1))", "half_life="),
        ("f.sum(x).by(s) / f.count().by(s)", "get(key)"),
        ("f.sum(x).over(3)", "events(3)"),
        ("(f.count().over(days(1)) / f.count()).over(days(7))", "its own"),
        ("(f.ref('a') / f.count()).where(b)", "aggregation itself"),
        ("f.median(t)", "over(events(1000))"),
        ("now.offset_by('1 month')", "1y6mo"),
    ],
)
def test_errors_have_hints(code: str, hint: str) -> None:
    with pytest.raises(f.DefinitionError) as error:
        value(code)
    assert hint in error.value.hint


@pytest.mark.parametrize(
    ("code", "warning"),
    [
        ("f.last(n) > days(1)", "a number from an aggregation"),
        ("now - f.last(t) > f.last(n)", "with an aggregation"),
        ("f.last(s + str(n))", "f-strings"),
        ("f.median(t.year())", "median of dates"),
        (f"f.last({MIDNIGHT}).day()", "day() in UTC"),
        (f"f.last(f.previous({MIDNIGHT}).strftime('%F'))", "strftime() in UTC"),
        (f"f.last({MIDNIGHT}) - days(1)", "offset_by"),
        (f"f.count().by({MIDNIGHT}).get(now.truncate('day'))", "not truncated like"),
    ],
)
def test_testing_a_view_warns(code: str, warning: str, reported) -> None:
    value(code)
    assert warning in "\n".join(map(str, reported))
    assert "#" not in "\n".join(map(str, reported))


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        ("(f.max(x) - f.min(x)).over(days(3)).where(b)", 5),
        ("f.count().by(n).get(f.last(x).floor() + 1)", 1),
        ("f.last(n * f.seconds(1) < gap)", True),
        (f"f.last({MIDNIGHT}).in_zone(NY).hour()", 0),
        (f"f.last({MIDNIGHT}).in_zone('UTC').hour()", 5),
        (f"f.count().by({MIDNIGHT})[now.in_zone(NY).truncate('day').offset_by('-1d')]", 1),
        (
            "f.median(t.cast(int)).over(f.events(1000)).floor().cast(int).cast(datetime)",
            AT - timedelta(2.5),
        ),
    ],
)
def test_corrections_work(code: str, expected: Any, reported) -> None:
    assert value(code) == expected
    assert not reported


@pytest.mark.parametrize("source", [SOURCE, f.Source("e", table="lake.e", event_time="t")])
@pytest.mark.parametrize("convert", [list, pl.DataFrame])
@pytest.mark.parametrize("time", [date(2024, 3, 1), datetime.fromisoformat("2024-03-01")])
def test_naive_times_durations_and_named_keys(source: f.Source, convert: Any, time: date) -> None:
    rows, latest = convert([{"k": "a", "t": time}]), view(source, r="f.last(t).hour()")
    with pytest.raises(f.TondoError, match="times='UTC'"):
        latest.test(rows, AT)
    assert latest.test(rows, "2024-03-02", {"k": "a"}, times="Asia/Tokyo") == {"r": 15}
    with pytest.raises(f.TondoError, match="not a valid key"):
        latest.test(rows, AT, {"key": "a"}, times="UTC")
    with pytest.raises(f.TondoError, match="total_seconds"):
        view(source, r="f.last(x)").test(convert([{"k": "a", "t": AT, "x": timedelta(1)}]), AT)
