"""A plan warns where units of time that were converted by hand, or named, do not match."""

from __future__ import annotations

import itertools
import math
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any

import numpy as np
import pandas as pd
import pytest

import tondo.features as f
from tests.support.app.unit_warnings import resources, unit_warnings
from tests.support.features.durations import LATE, ROW, SCHEMA, SOURCE, value, view
from tondo.features import col, ref

NAMED = replace(SOURCE, schema=SCHEMA | dict.fromkeys(("w_ms", "w_s", "n_30_days"), int))
EPOCH = col("at").cast(int)
MICROS = EPOCH - col("due").cast(int)
LENGTHS = [MICROS, MICROS / 1000, MICROS // 10**6, MICROS / 3600 / 1e6, MICROS / f.days(1)]
LENGTHS += [LATE, LATE.cast(int), LATE * 1000, 1e6 * LATE, LATE / 60 / 60, LATE / f.days(1)]


def warnings(expr: Any) -> list[str]:
    """The warnings about an expression over the columns."""
    return unit_warnings([], resources(view(NAMED, x=f.last(expr))))


@pytest.mark.thorough
def test_two_forms_of_one_length_get_a_warning_if_their_values_differ() -> None:
    """Also if they are features of another view."""
    values = [value(f.last(each)) for each in LENGTHS]
    assert values[5] == (ROW["at"] - ROW["due"]).total_seconds()
    request = f.RequestView("r", {}, {"x": ref("v:a") < ref("v:b")})
    for (a, x), (b, y) in itertools.combinations(zip(LENGTHS, values, strict=True), 2):
        assert bool(warnings(a < b)) == (x != y), (a, b)
        assert warnings(a / b) or x == y, (a, b)
        assert not warnings(a / a)
        planned = resources(view(a=f.max(a), b=f.mean(b)), request)
        assert bool(unit_warnings([], planned)) == (x != y), (a, b)


@pytest.mark.sampled
@pytest.mark.parametrize("days", [1, 7, 14, 30, 90, 365])
def test_days_in_seconds_only_fit_seconds(days: int) -> None:
    """The same days in the unit of the other side always fit."""
    for length in LENGTHS:
        per_day = round(value(f.last(length)) / 10)
        assert bool(warnings(length < days * 86_400)) == (per_day != 86_400), length
        assert not warnings(length < days * per_day), length
    assert "looks like milliseconds" in warnings(days * 86_400_000 > MICROS)[0]


@pytest.mark.parametrize(
    ("wrong", "hint", "right"),
    [
        (MICROS < 604_800, "604_800 * 1_000_000", MICROS < 604_800 * 1_000_000),
        (MICROS / 86_400, "by 86_400_000_000", MICROS / 86_400_000_000),
        (LATE / 86_400_000, "by 86_400.", LATE / 86_400),
        (EPOCH % 86_400, "* 1_000_000", EPOCH % (86_400 * 1_000_000)),
        (EPOCH / 1000 > 1_700_000_000, "* 1_000.", EPOCH / 1000 > 1_700_000_000_000),
        (LATE - col("w_ms"), "/ 1_000", LATE - col("w_ms") / 1_000),
        (LATE - col("w_ms"), "* 1 to confirm", LATE - col("w_ms") * 1),
        (LATE / col("w_ms"), "/ 1_000", LATE / (col("w_ms") / 1_000)),
        (
            col("w_ms") > f.days(1),
            "by milliseconds(1)",
            col("w_ms") > f.days(1) / f.milliseconds(1),
        ),
        ((col("n") * f.days(1)).log(), "seconds(1)", (col("n") * f.days(1) / f.seconds(1)).log()),
        (f.hours(3) + 1800 < LATE, "seconds(1800)", f.hours(3) + f.seconds(1800) < LATE),
        (col("at") + (f.days(7) - 2), "seconds(2)", col("at") + (f.days(7) - 1)),
        (LATE * (0.69 / f.days(7)), "x / days(7)", LATE / f.days(7) * 0.69),
        (LATE / (2**0.5 * f.days(7)), "x / days(7)", LATE / f.days(7) / 2**0.5),
        (LATE / f.days(1) / 86_400, "two divisions", LATE / 3_600 / 24),
        (LATE * f.days(1), "divide by days(1)", LATE / f.seconds(86_400.0)),
        (LATE / f.days(1) * 1e6, "/ 86_400 * 1e6", LATE / 86_400 * 1e6),
        (MICROS - col("n"), "* 1 to", MICROS - col("n") * 1),
        (col("w_ms") * f.seconds(1), "matches its unit", col("w_ms") * f.milliseconds(1)),
        (
            (col("w_ms") * 10**6).cast(datetime),
            "// 1_000",
            (col("w_ms") * 10**6 // 1_000).cast(datetime),
        ),
    ],
)
def test_the_hint_ends_the_warning(wrong: Any, hint: str, right: Any) -> None:
    """Each mistake gets one warning."""
    (warning,) = warnings(wrong)
    assert hint in warning
    assert not warnings(right)


def test_other_factors_and_names_are_not_units() -> None:
    """Multiples, prices per hour, latencies and counts over a period."""
    lengths = [col("w_s") < LATE * 2, LATE / 3600 * 1000, col("w_ms") / 60 / 1000]
    for expr in (*lengths, col("wait_us") > 300, col("w_s") + col("n_30_days")):
        assert not warnings(expr)


@pytest.mark.parametrize("name", ["termDays", "days", "days_to_ship", "waitMs", "delay_min", "sla"])
def test_seconds_never_meet_a_column_of_another_or_unknown_unit_silently(name: str) -> None:
    """Whatever its name, until its unit is written or confirmed."""
    source = replace(SOURCE, schema=SCHEMA | {name: int})

    def is_reported(operand: Any) -> bool:
        return bool(unit_warnings([], resources(view(source, x=f.last(LATE - operand)))))

    assert all(map(is_reported, [col(name), col(name).fill_null(0), abs(col(name).cast(float))]))
    assert not is_reported(col(name) * 1)
    unit = {"waitMs": f.milliseconds, "delay_min": f.minutes}.get(name, f.days)
    assert not is_reported(col(name) * unit(1))
    assert is_reported(col(name) * f.hours(1)) == (name != "sla")


@pytest.mark.parametrize("days", [1, 7, 30, 90, 200, 365])
def test_a_duration_that_pandas_read_as_nanoseconds_is_refused(days: int) -> None:
    """As a constant and as a window; the timedelta that was meant is accepted."""
    for use in (LATE.__lt__, f.count().over):
        use(pd.Timedelta(days=days).as_unit("ns"))
        with pytest.raises(f.DefinitionError, match=rf"Use days\({days}\) without pandas"):
            use(pd.Timedelta(f.days(days)))
    assert f.days(days).total_seconds() == pd.Timedelta(days=days).total_seconds()


def test_a_time_beyond_the_calendar_can_be_compared_but_not_returned() -> None:
    """Open periods often end on 9999-12-31, so adding a day must not break a comparison."""
    far = col("at") + f.days(3_000_000)
    assert value(f.last(far > col("at"))) is True
    with pytest.raises(f.TondoError, match="outside the years 1 to 9999"):
        value(f.last(far))


def test_fractions_of_durations_are_exact_at_the_boundary() -> None:
    """Floats make 1.1 hours slightly more than 66 minutes."""
    for tenths in range(1, 60):
        gap = (col("at") + f.minutes(6 * tenths)) - col("at")
        assert value(f.last(gap == f.hours(1) * (tenths / 10))), tenths


def test_habits_from_other_libraries_get_a_hint() -> None:
    """Seconds since 1970 as the time of a test, and NumPy's where()."""
    with pytest.raises(f.BadInput, match="looks like seconds"):
        view(x=f.count()).test([ROW], 1_796_083_200)
    with pytest.raises(f.DefinitionError, match="Use when"):
        np.where(col("n") > 1, 1, 0)


def test_a_feature_in_seconds_that_is_named_after_days_gets_a_warning() -> None:
    """A window or a minimum in its name is no unit."""
    features = dict.fromkeys(("days_late", "late_min", "late_30_days"), f.min(LATE))
    [warning] = unit_warnings([], resources(view(**features, days_due=f.min(LATE / f.days(1)))))
    assert "days_late is in seconds" in warning


@pytest.mark.sampled
@pytest.mark.parametrize("factor", [0.5, 0.8, 1.5, 2, 3])
def test_an_ordinary_factor_does_not_hide_another_unit(factor: float) -> None:
    """On either side, for each pair of units; with the conversion there is no warning."""
    seconds = {"w_ms": 0.001, "w_s": 1, "w_min": 60, "w_hours": 3_600, "w_days": 86_400}
    source = replace(SOURCE, schema=SCHEMA | dict.fromkeys(seconds, int))

    def is_reported(expr: Any) -> bool:
        return bool(unit_warnings([], resources(view(source, x=f.last(expr)))))

    for (name, size), unit in itertools.product(seconds.items(), (60, 3_600, 86_400)):
        assert is_reported(LATE / unit > col(name) * factor) == (size != unit), (name, unit)
        assert is_reported(LATE * factor > col(name)) == (size != 1), name
        converted = factor * size / unit
        if not 0.1 < converted < 10:  # hours * 0.125 may be an eighth, or three times the days
            assert not is_reported(LATE / unit > col(name) * converted), (name, unit)
    assert is_reported(LATE - factor * col("n"))


def test_weeks_months_and_years_are_units_too() -> None:
    """In columns and in the names of features, also with their average lengths."""
    lengths = {"n_days": 1, "n_weeks": 7, "n_months": 30.44, "n_years": 365.25}
    source = replace(SOURCE, schema=SCHEMA | dict.fromkeys(lengths, int))
    for (name, size), days in itertools.product(lengths.items(), lengths.values()):
        unit = f.days(1) * days
        features = {
            "a": LATE / unit > col(name),
            "b": col("at") + col(name) * unit,
            name: LATE / unit,
        }
        planned = view(source, **{key: f.last(expr) for key, expr in features.items()})
        assert len(unit_warnings([], resources(planned))) == 3 * (size != days), (name, days)


@pytest.mark.parametrize("rounding", [round, math.floor, math.ceil, math.trunc])
def test_a_rounded_duration_keeps_its_unit(rounding: Any) -> None:
    """Ten days are more than a second and a half."""
    assert value(f.last(rounding(f.seconds(3) / 2) < LATE)) is True


def test_habits_from_nanoseconds_get_a_warning():
    """Times are cast to nanoseconds in pandas, and in Tondo to microseconds."""
    for expr in (EPOCH // 10**9, MICROS / 1e9):
        assert "For seconds, divide by 1_000_000" in warnings(expr)[0]
    assert "looks like nanoseconds" in warnings(pd.Timestamp("2020").value < EPOCH)[0]
    assert "10,000 years" in warnings(timedelta(seconds=f.days(7)) > LATE)[0]
