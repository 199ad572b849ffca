"""A plan points out definitions in which units of time are confused."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

import tondo.features as f
from tests.unit.test_features_durations import (
    IDLE,
    LATE,
    RIGHT_WITH_A_WARNING,
    SOURCE,
    WEEK_US,
    view,
)
from tondo.app.control.plan import MEANING, plan
from tondo.app.control.resources import Resource, Stored, of_definition
from tondo.app.control.unit_warnings import UnitCheck
from tondo.features.language.expressions import Lit

OLD_WEEK = Lit(WEEK_US, "int")
"""``days(7)`` as earlier releases stored it."""


def resources(*definitions: Any) -> list[Resource]:
    """The definitions as the catalog holds them."""
    return [of_definition(each) for each in definitions]


def unit_warnings(before: list[Resource], after: list[Resource], *hidden: str) -> list[str]:
    """The warnings of a plan from one state to another."""
    return list(UnitCheck(before, after).warnings(hidden))


def test_a_stored_definition_with_the_bug_is_reported() -> None:
    """Whether or not the plan corrects it, unless it is hidden from the caller."""
    wrong, right = resources(view(x=IDLE < OLD_WEEK)), resources(view(x=f.days(7) > IDLE))
    (kept,), (changed,) = unit_warnings(wrong, wrong), unit_warnings(wrong, right)
    assert "FeatureView/v: x" in kept
    assert "7d in microseconds" in kept
    assert "This change corrects it" in changed
    assert not list(unit_warnings(wrong, wrong, "FeatureView/v"))


def test_a_request_view_is_reported_through_a_reference() -> None:
    """The seconds are a feature of another view."""
    applied = resources(view(), f.RequestView("r", {}, {"x": f.ref("v:late") / OLD_WEEK}))
    (warning,) = unit_warnings(applied, applied)
    assert warning.startswith("RequestView/r: x")
    planned = resources(view(), f.RequestView("r", {}, {"x": f.ref("v:late") / f.days(7)}))
    assert UnitCheck(applied, planned).corrects("RequestView/r")
    assert not UnitCheck(planned, planned).corrects("RequestView/r")


def test_right_definitions_are_not_reported() -> None:
    """Durations, plain seconds, a stand-in for "never", and microseconds on both sides."""
    right = view(
        a=f.days(7) > IDLE,
        b=IDLE < 604_800,
        c=IDLE.fill_null(1e9),
        d=IDLE * 1e6 < OLD_WEEK,
        e=IDLE / OLD_WEEK * 1e6,
    )
    assert not list(unit_warnings(resources(right), resources(right)))


def test_a_length_without_a_unit_is_reported() -> None:
    """A lag of 150 is accepted, but probably meant seconds."""
    (warning,) = unit_warnings([], resources(f.FeatureService("s", ["v:*"], lag=150)))
    assert "lag is only 150µs" in warning


def test_a_plan_corrects_a_view_of_a_source_without_a_schema() -> None:
    """It is a change of meaning, although the fingerprint is not known yet."""
    source = replace(SOURCE, schema=None)
    old, new = (view(source, x=f.count().where(week < LATE)) for week in (OLD_WEEK, f.days(7)))
    applied = [Stored(each, 1, 1, 0, 0) for each in resources(old.entity, source, old)]
    planned = plan(applied, resources(new))
    assert [change.action for change in planned.changes] == [MEANING]
    assert "This change corrects it" in planned.warnings[0]


def test_a_new_view_that_mixes_microseconds_with_seconds_is_reported() -> None:
    """Nothing converts them, because neither is a duration."""
    planned = resources(view(wait=f.last(f.col("wait_us")), is_long=f.ref("wait") > IDLE))
    (warning,) = unit_warnings(resources(view()), planned)
    assert "is_long combines seconds with a value that seems to be in microseconds" in warning


def test_stored_rates_and_microseconds_of_other_views_are_reported() -> None:
    """Neither is converted."""
    wait = view(wait=f.last(f.col("wait_us")), rate=f.ref("count") / IDLE * OLD_WEEK)
    applied = resources(wait, f.RequestView("r", {}, {"x": f.ref("v:wait") < f.ref("v:late")}))
    rate, mixed = unit_warnings(applied, applied)
    assert "7d in microseconds" in rate
    assert "divide that value by 1e6" in mixed


@pytest.mark.parametrize(
    "feature",
    [
        *(write(f.days(7), f.seconds(1)) for write in RIGHT_WITH_A_WARNING),
        1.5 * f.minutes(1) > IDLE,
        2.5 * f.seconds(1) > IDLE,
        2.5 * f.hours(1) > IDLE,
        IDLE / (1.5 * f.days(1)),
        f.ref("count") / IDLE * (0.5 * f.hours(1)),
        f.ref("count") * (1.5 * f.minutes(1)) / IDLE,
        f.ref("count") / IDLE * 3600 * f.hours(1),
    ],
    ids=lambda _: "",
)
def test_a_feature_that_may_be_wrong_is_reported(feature: Any) -> None:
    """From its stored form, so that a remote platform reports it too."""
    (warning,) = unit_warnings([], resources(view(x=feature)))
    assert warning.startswith("FeatureView/v: x ")


def test_an_unclear_unit_is_reported_without_a_schema() -> None:
    """A column that is compared with a duration cannot be a time."""
    source, short = replace(SOURCE, schema=None), f.count().where(f.col("n") < f.days(7))
    (warning,) = unit_warnings([], resources(view(source, x=short)))
    assert "'n' whose unit is not clear" in warning


def test_a_duration_as_a_default_is_reported() -> None:
    """Unless the feature is in microseconds."""
    defaults = {"v:late": f.seconds(5), "v:n": f.days(1), "v:wait": f.days(1), "v:count": 5_000_000}
    defined = view(n=f.last(f.col("n")), wait=f.last(f.col("wait_us")))
    service = f.FeatureService("s", [defined], defaults=defaults)
    warnings = unit_warnings([], resources(defined, service))
    assert sorted(warning.split()[4] for warning in warnings) == ["v:late", "v:n"]
