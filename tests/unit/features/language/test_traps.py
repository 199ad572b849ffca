"""Natural spellings that are right, refused or warned about, but never silently wrong."""

from __future__ import annotations

import inspect
import math
import pickle
from datetime import date, timedelta

import numpy as np
import pandas as pd
import pytest

import tondo.features as f
from tests.support.features.four_events import AT, ROWS, value, view
from tondo.features import days, hours

MIDNIGHT = "t.in_zone(NY).truncate('day')"
DATE = "datetime(2024, 3, 10).date()"


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        ("f.variance(n * gap) / f.seconds(1) ** 2", 64 / 3 * 86_400**2),
        ("f.variance(n * gap) > 21 * days(1) ** 2", True),
        ("f.variance(n * gap) > 22 * days(1) ** 2", False),
        ("f.last(gap ** 2) / -sum([days(1) ** 2, abs(-days(1) ** 2)])", -0.5),
        ("f.last(gap) / divmod(hours(36), days(1))[1]", 2),
        ("f.last(gap ** 2) / (days(1) ** 2 / 1e12) * 1", 1),
        ("(now.in_zone(NY).date() - f.first(t).in_zone(NY).date()) / days(1)", 4),
        (f"f.sum(x).where(t.in_zone(NY).date().is_in([{DATE}]))", 9),
        (f"f.sum(x).by(t.in_zone(NY).date()).get({DATE})", 9),
        (f"f.last(t.in_zone(NY).date()) == {DATE}", True),
        ("f.sum((x / 2).cast(int, strict=False))", 3),
        ("f.count(f.lit('n/a').cast(float, strict=False))", 0),
        ("f.last(n, k=4).set_intersection(f.first(n, k=2))", [2, 1]),
        ("f.sum(x).by('n').values().sort()[-1]", 11),
    ],
)
def test_values(code: str, expected: object, reported) -> None:
    assert value(code) == pytest.approx(expected)
    assert not reported


@pytest.mark.parametrize(
    ("code", "hint"),
    [
        ("f.last((t - t) * (t - t) / hours(1) ** 2)", "lit(hours(1)) ** 2"),
        ("f.dot(f.last(gap, k=2), f.last(n * hours(1), k=2))", "Divide"),
        ("f.sum(x).over(days(2)).over(f.events(3))", "k=3"),
        ("f.sum(x).over(f.events(3)).over(days(2))", "k=3"),
        ("f.sum(x).over(days(2), ending=days(1)).over(days(3))", "together"),
        (f"f.last({MIDNIGHT} == {DATE})", ".date()"),
        (f"f.last(t <= {DATE})", ".date()"),
        ("f.count.over(days(1))", "count()"),
        ("f.count / 2", "count()"),
        ("f.query_time.hour()", "query_time()"),
        ("f.col.x", "col('x')"),
        ("f.col['x']", "col('x')"),
        ("f.events(2) + 1", "events(n + 1)"),
        ("days(7).days", "days(1)"),
        ("s.json_field('/a/b')", "'a.b'"),
        ("f.last(f'{s}_{n}')", "cast(str)"),
        ("f.count(s, distinct=True)", "distinct(col"),
        ("s.is_in(f.last(s, k=2))", "k=2).contains"),
    ],
)
def test_refusals(code: str, hint: str) -> None:
    with pytest.raises(f.DefinitionError) as caught:
        value(code)
    assert hint in caught.value.hint


@pytest.mark.parametrize(
    ("code", "warning"),
    [
        ("f.sum(s.cast(int)) + 1", "cannot be cast to int"),
        ("f.sum(x).over(days(30), ending=f.minutes(61))", "multiple of its hop"),
        (f"(f.last({MIDNIGHT}) - f.first({MIDNIGHT})) // days(1)", "not whole days"),
        (f"f.last({MIDNIGHT}.is_in([datetime.fromisoformat('2024-03-10T00Z')]))", "midnight UTC"),
        ("f.last(t.date()).in_zone(NY).day()", "only before date()"),
        ("f.sum(x).by(t.day()).values()[-1]", "sorted as strings"),
        ("f.last(gap * (0.693 / days(4)))", "drops the unit"),
        ("f.variance(n * hours(1)).log()", "microseconds"),
        ("f.sum(x) * (1 / hours(1))", "per microsecond"),
    ],
)
def test_warnings(code: str, warning: str, reported) -> None:
    value(code)
    assert warning in "\n".join(map(str, reported))


def test_powers_keep_their_unit_in_python() -> None:
    square = pickle.loads(pickle.dumps(hours(2) ** 2))
    for length in (
        square**0.5,
        square / timedelta(hours=2),
        hours(2) * timedelta(1) / days(1),
        np.float64(2) * square / hours(4),
        round(max(square, square / 2)) // hours(2),
        1 / (1 / hours(2)),
    ):
        assert isinstance(length * 1, type(hours(1) / 2) | f.Duration)
        assert length / hours(1) == pytest.approx(2)


def test_a_power_next_to_microseconds_keeps_its_fingerprint() -> None:
    codes = (f"f.last(n * n / {divisor})" for divisor in ("f.seconds(1) ** 2", "10**12"))
    assert len({view(r=code).fingerprint for code in codes}) == 1


def test_units_are_converted_for_an_open_schema() -> None:
    source = f.Source("e", table="lake.e", event_time="t")
    assert view(source, r="f.last(gap ** 2) / hours(12) ** 2").test(ROWS, AT) == {"r": 4}


def test_requests_log_errors_and_nan(reported) -> None:
    features = {"a": f.col("gauge").cast(int), "b": f.ref("a") + 1, "c": f.ref("v:day") > date.min}
    request = f.RequestView("r", {"gauge": float}, features)
    row = {"gauge": math.nan, "v:day": AT}
    request.test(pd.Series(row), AT)
    assert not reported
    assert request.test(row, AT) == {"a": None, "b": None, "c": True}
    assert "r:a in 1, r:b in 1" in "\n".join(map(str, reported))
    assert "row['gauge'] is NaN" in "\n".join(map(str, reported))


def test_a_pandas_offset_points_to_offset_by() -> None:
    with pytest.raises(f.DefinitionError) as caught:
        f.lit(pd.DateOffset(months=1))
    assert "offset_by" in caught.value.hint


def test_functions_still_behave_like_functions() -> None:
    for function in (f.count, f.col, f.query_time, f.coalesce):
        assert pickle.loads(pickle.dumps(function)) is function
        assert inspect.isroutine(function)
        assert function != f.sum
    assert [*inspect.signature(f.last).parameters] == ["value", "k", "distinct"]
    assert str(inspect.getdoc(f.count)).startswith("Counts events")


@pytest.mark.parametrize("entity", ["user", "users", "user_id", "everyone"])
def test_a_forgotten_entity_key_is_reported(entity: str, reported) -> None:
    source = f.Source("s", table="lake.s", event_time="at", schema={"user_id": str, "at": "time"})
    counts = f.FeatureView("v", entity=f.Entity(entity), source=source, features={"n": f.count()})
    counts.test([{"user_id": "a", "at": AT}], AT)
    assert ("Set key='user_id'" in "\n".join(map(str, reported))) == (entity != "everyone")
