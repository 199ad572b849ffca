"""Durations work as integers do, and give true values in expressions."""

from __future__ import annotations

import copy
import json
import operator
import pickle
import random
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any

import numpy as np
import orjson
import pandas as pd
import pyarrow as pa
import pytest
import yaml

import tondo.features as f
from tests.support.features.durations import (
    IDLE,
    LATE,
    NOW,
    RIGHT_WITH_A_WARNING,
    ROW,
    SOURCE,
    WEEK_US,
    stored,
    value,
    view,
)
from tondo.features import col, days, hours, minutes, ref, seconds
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.serial import to_data
from tondo.features.errors import DefinitionError
from tondo.features.language.compile_row import compile_row
from tondo.features.language.units.conversion import Units
from tondo.features.values.timestamps import to_epoch_micros


def test_a_duration_works_as_an_int() -> None:
    """In encoders, arrays, hashes and copies."""
    week = days(7)
    assert {json.dumps(week), orjson.dumps(week).decode(), str(week)} == {str(WEEK_US)}
    assert yaml.safe_load(yaml.safe_dump([week, week / 2])) == [WEEK_US, WEEK_US / 2]
    assert yaml.safe_load(yaml.dump([week])) == [WEEK_US]
    assert pa.array([week]).type == pa.int64()
    assert np.array([week]).dtype == np.int64
    assert (week + np.arange(2)).tolist() == (np.arange(2) + week).tolist()
    assert np.datetime64(0, "us") + week == np.datetime64("1970-01-08")
    assert timedelta(microseconds=week) == timedelta(7)
    assert {WEEK_US: 1}[week] == 1
    assert week * [] == []
    for each in (week, week / 2):
        assert type(pickle.loads(pickle.dumps(each))) is type(copy.deepcopy(each)) is type(each)


def test_arithmetic_gives_the_numbers_of_plain_ints() -> None:
    """Every operator, in both orders."""
    operations = ("add", "sub", "mul", "truediv", "floordiv", "mod", "lt", "ge", "eq", "ne")
    for operation in (getattr(operator, name) for name in operations):
        for other in (3, 1.5, 1000, 1e6, 10**15, np.int64(2), hours(5)):
            number = int(other) if isinstance(other, f.Duration) else other
            assert operation(days(7), other) == operation(WEEK_US, number)
            assert operation(other, days(7)) == operation(number, WEEK_US)


TRUE_VALUES = [
    (days(7) > IDLE, False),
    (days(101) > IDLE, True),
    (IDLE / days(1), 100),
    (days(50) / IDLE, 0.5),
    (IDLE // days(7), 14),
    (IDLE % days(7), 2 * 86_400),
    (days(50) * 2 == IDLE, True),
    (np.int64(2) * days(50) == IDLE, True),
    (days(200) / 2 == IDLE, True),
    (days(40) * 2.5 == IDLE, True),
    (sum([days(99), hours(23), minutes(60)]) == IDLE, True),
    (-days(100) == -IDLE, True),
    (days(50) == IDLE / 2, True),
    (timedelta(100) == IDLE, True),
    (np.timedelta64(8_640 * 10**12, "ns") == IDLE, True),
    (IDLE.is_in([days(1), days(100)]), True),
    (IDLE.clip(0, days(30)) / days(1), 30),
    (IDLE.clip(high=days(30)), 30 * 86_400),
    (IDLE.clip(low=days(200)), 200 * 86_400),
    (f.when(IDLE < 0, IDLE, None).fill_null(days(2)) / hours(1), 48),
    (f.when(ref("count") > 0, days(99), days(101)) < IDLE, True),
    (IDLE / (ref("count") * days(4)), 25),
    (ref("late") == days(10), True),
    (ref("last") + days(7), NOW - timedelta(93)),
    (hours(1) / 2 + ref("last"), NOW - timedelta(100, -1800)),
    (ref("last") - ref("late"), NOW - timedelta(110)),
    (ref("last") > f.query_time() - timedelta(101), True),
    (f.count().where(days(3) < LATE), 1),
    (f.sum(LATE / days(1)), 10),
    (ref("count") / IDLE * days(np.int64(200)) > 1.99, True),
    (ref("count") / IDLE * days(200) < 2.01, True),
    (f.last(col("due") + col("n") * days(1)), NOW - timedelta(107)),
    (f.last(col("due") + (LATE + days(2)) / 4), NOW - timedelta(107)),
]


@pytest.mark.parametrize(("feature", "expected"), TRUE_VALUES, ids=range(len(TRUE_VALUES)))
def test_durations_give_true_values(feature: Any, expected: Any) -> None:
    """Wherever a duration meets a time or a difference of times."""
    assert value(feature) == expected


@pytest.mark.thorough
def test_generated_expressions_equal_timedelta_arithmetic() -> None:
    """Nested lengths of time, each compared with the same arithmetic on ``timedelta``."""
    rng = random.Random(0)

    def length(depth: int) -> tuple[Any, timedelta]:
        count = rng.randint(1, 50)
        if depth == 0:
            return rng.choice(
                [
                    (LATE, timedelta(10)),
                    (days(count), timedelta(count)),
                    (col("n") * hours(count), timedelta(hours=3 * count)),
                ]
            )
        (a, x), (b, y) = length(depth - 1), length(rng.randrange(depth))
        expr = a if isinstance(a, f.Expr) else f.lit(a)
        return rng.choice(
            [
                (a + b, x + y),
                (b - a, y - x),
                (count * a, count * x),
                (a / 4, x / 4),
                (abs(-a), abs(x)),
                (f.when(expr > b, b, a), min(x, y)),
                ((col("at") + a) - (col("at") - b), x + y),
            ]
        )

    cases = {f"x{n}": length(3) for n in range(300)}
    features = {name: f.last((LATE + expr) / hours(1)) for name, (expr, _) in cases.items()}
    values = f.FeatureView.test(stored(view(**features)), [ROW], NOW)
    for name, (_, expected) in cases.items():
        assert values[name] == pytest.approx((timedelta(10) + expected) / timedelta(hours=1))


@pytest.mark.thorough
def test_generated_products_equal_arithmetic_in_seconds() -> None:
    """Lengths, rates and numbers, multiplied and divided in any order and grouping."""
    rng = random.Random(1)
    lengths = [
        (LATE, 864_000),
        (abs(LATE) / 4, 216_000),
        (f.lit(hours(5)), 18_000),
        (f.lit(timedelta(2)), 172_800),
        (f.lit(seconds(3)), 3),
    ]
    others = [(col("n"), 3, 0), (f.lit(7), 7, 0), (abs(col("n") / LATE), 3 / 864_000, -1)]
    others += [(abs(LATE * LATE), 864_000**2, 2)]
    checked = 0
    for _ in range(600):
        factors = [(*each, 1) for each in rng.choices(lengths, k=2)] + rng.choices(others, k=2)
        rng.shuffle(factors)
        while len(factors) > 1 or factors[0][2]:
            if len(factors) == 1:  # cancel what is left, so that the result has no unit
                factors.append((*rng.choice(lengths), 1))
                is_product, place = factors[0][2] < 0, 0
            else:
                is_product, place = rng.random() < 0.5, rng.randrange(len(factors) - 1)
            (a, x, p), (b, y, q) = factors[place : place + 2]
            joined = (a * 1.0 * b, x * y, p + q) if rng.random() < 0.2 else (a * b, x * y, p + q)
            factors[place : place + 2] = [joined if is_product else (a / b, x / y, p - q)]
        units = Units(SOURCE.columns)
        try:
            units.convert_all("v", {"x": factors[0][0]}, ["x"])
            if units.findings["x"].warnings:  # a plan refuses it, or says that it is suspect
                continue
            result = value(f.last(factors[0][0]))
        except f.DefinitionError:
            continue
        if result is not None:  # a product of integers can overflow
            assert result == pytest.approx(factors[0][1], rel=1e-9, abs=0), factors[0][0]
            checked += 1
    assert checked > 450


def test_expressions_without_durations_keep_their_values() -> None:
    """The suffix may not mean microseconds at all, so a plan warns instead."""
    assert value(f.last(col("wait_us") / LATE)) == 5 / 864_000


@pytest.mark.parametrize(
    "write",
    [
        lambda week, second: f.count().where(col("wait_us") < week),
        lambda week, second: week / 1e6 > IDLE,
        lambda week, second: week // 1_000_000 > IDLE,
        lambda week, second: week * 1e-6 > IDLE,
        lambda week, second: week / 1000 / 1000 > IDLE,
        lambda week, second: week / second > IDLE,
        lambda week, second: week / 3.6e9 > IDLE / 3600,
        lambda week, second: week / 2 > IDLE * 1e6,
        lambda week, second: week / 1000 > IDLE * 1000,
        lambda week, second: f.count().where(col("n") < week / 1000),
        lambda week, second: f.count().where(col("n") < week // 1000),
        lambda week, second: IDLE * second / week,
        lambda week, second: (ref("last").cast(int) + week).cast(datetime),
        lambda week, second: ref("count") * week,
        lambda week, second: ref("count") / (IDLE * 1e6) * week,
        lambda week, second: IDLE * second < week,
        *RIGHT_WITH_A_WARNING,
    ],
)
def test_programs_that_were_right_keep_their_fingerprints(write: Any) -> None:
    """They compute what they did when durations were plain ints."""
    new, old = view(x=write(days(7), seconds(1))), view(x=write(WEEK_US, 1_000_000))
    assert new.fingerprint == stored(new).fingerprint == old.fingerprint


@pytest.mark.parametrize(
    "feature",
    [
        days(7) > IDLE / 86_400,
        days(7) / 1000 > IDLE,
        1.5 * days(1) > IDLE,
        IDLE < WEEK_US,
        IDLE.clip(ref("count"), days(7)),
        ref("last") + 7,
        ref("last") > days(7),
    ],
    ids=range(7),
)
def test_units_that_cannot_match_are_refused(feature: Any) -> None:
    """A number in another unit, or a duration that has lost its type."""
    with pytest.raises(f.DefinitionError, match="v:x"):
        view(x=feature)


def test_durations_that_cancel_are_not_converted() -> None:
    """The definition was right, and keeps its fingerprint."""
    rate = ref("count") / IDLE * days(7) / seconds(1)
    assert view(x=rate).features["x"] is rate


def test_a_constant_rate_is_refused() -> None:
    """It is per microsecond, but still works as a number."""
    for rate in (100 / hours(1), 2 * (1 / days(1)) / 3):
        with pytest.raises(f.DefinitionError, match="divided by a duration"):
            view(x=ref("count") / IDLE > rate)
    assert 100 / hours(1) * hours(2) == pytest.approx(200)


def test_units_are_converted_when_the_schema_arrives() -> None:
    """A view of a source without a schema is stored first."""
    late = f.count().where(days(3) < LATE)
    library = f.Library.from_definitions([stored(view(replace(SOURCE, schema=None), x=late))])
    loaded = library.with_schemas({"s": SOURCE.columns}).view("v")
    assert f.FeatureView.test(loaded, [ROW], NOW)["x"] == 1


def test_request_views_use_the_units_of_other_views() -> None:
    """Through a role and another request view, in a stored plan and in ``test``."""
    first = f.RequestView("a", {}, {"spare": ref("home:grace") - ref("home:late")})
    features = {"days": ref("a:spare") / days(1), "next": ref("home:last") + days(1)}
    second = f.RequestView("b", {}, features)
    home = view(grace=f.last(col("n") * days(5))).as_("home", {})
    service = stored(f.FeatureService("s", [home, first, second]))
    plan = stored(f.resolve(f.Library.from_definitions([service]), "s"))
    row = {
        "@home:grace": 15 * 86_400_000_000,
        "@home:late": 864_000.0,
        "@home:last": to_epoch_micros(NOW),
    }
    for request in plan.requests:
        for name, expr in request.derived:
            row[f"@{request.view.name}:{name}"] = compile_row(expr, request.schema)(row, 0)
    assert (row["@b:days"], row["@b:next"]) == (5, to_epoch_micros(NOW + timedelta(1)))
    tested = second.test({"a:spare": 432_000.0, "home:last": NOW}, NOW)
    assert tested == {"days": 5, "next": NOW + timedelta(1)}


def test_rules_of_a_source_use_true_values() -> None:
    """A row that is 10 days late violates a limit of 3 days."""
    source = stored(replace(SOURCE, expect={"on_time": days(3) > LATE}))
    columns = {name: pa.array([ROW[name]]) for name in ("at", "due")}
    assert source.unexpected(columns) == {0: "not as expected: on_time"}


@pytest.mark.parametrize("number", [7, 300, 3_600, 86_400, 2_592_000, 86_400_000])
def test_bare_numbers_are_refused_as_lengths(number: int) -> None:
    """But a definition that an earlier release stored with one still opens."""
    for define in (
        lambda: f.count().over(number),
        lambda: replace(view(), ttl=number),
        lambda: replace(SOURCE, lateness=number),
        lambda: f.Expect(fresh=number),
        lambda: f.FeatureService("s", ["v:*"], lag=number),
        lambda: f.FeatureService("s", ["v:*"], max_staleness=number),
    ):
        with pytest.raises(f.DefinitionError):
            define()
    service = from_data(to_data(f.FeatureService("s", ["v:*"])) | {"lag": number})
    assert replace(service, owner="ann").lag == number


def test_lengths_can_be_written_in_any_way() -> None:
    """All give the same definition."""
    lengths = (days(7), days(14) / 2, timedelta(7), WEEK_US)
    assert len({replace(view(x=f.count().over(each)), ttl=each) for each in lengths}) == 1


def test_a_timedelta_as_a_default_is_refused() -> None:
    """It would be served as microseconds. A plan warns about ``days(30)``, which is an int."""
    with pytest.raises(f.DefinitionError, match="plain number, not a duration"):
        f.FeatureService("s", ["v:*"], defaults={"v:late": timedelta(30)})


@pytest.mark.parametrize(
    "length",
    [
        timedelta(hours=5),
        pd.Timedelta(hours=5),
        np.timedelta64(5, "h"),
        np.timedelta64(5 * 3600 * 10**9, "ns"),
    ],
)
def test_a_timedelta_mixes_with_durations(length: Any) -> None:
    """Python's timedelta is the reference."""
    for name in ("add", "sub", "lt", "le", "gt", "ge", "eq", "ne", "mod", "truediv", "floordiv"):
        op, five = getattr(operator, name), timedelta(hours=5)
        for count in (2, 5, 168):
            ours, theirs = hours(count), timedelta(hours=count)
            assert f.lit(op(ours, length)).value == f.lit(op(theirs, five)).value, name
            # A timedelta on the left of a division takes any int as a plain number.
            if name not in ("mod", "truediv", "floordiv"):
                assert f.lit(op(length, ours)).value == f.lit(op(five, theirs)).value, name
    assert f.count().over(days(1) + length) == f.count().over(hours(29))
    assert replace(view(), ttl=length).ttl == hours(5)
    assert value(days(100) + length > IDLE)


def test_a_duration_moves_a_time() -> None:
    """Whatever the resolution of the time is."""
    assert NOW - days(7) == days(-7) + NOW == NOW - timedelta(7)
    for unit in ("D", "s", "us", "ns"):
        assert np.datetime64("2025-01-01", unit) + days(1) == np.datetime64("2025-01-02")


@pytest.mark.parametrize("length", [np.timedelta64(1, "M"), np.timedelta64("NaT", "s")])
def test_a_timedelta_without_a_fixed_length_is_refused(length: Any) -> None:
    """Wherever it stands."""
    for use in (f.lit, f.count().over, days(1).__add__):
        with pytest.raises(DefinitionError, match="no fixed length"):
            use(length)
