"""A plan points out definitions in which units of time are confused."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

import tondo.features as f
from tests.support.app.unit_warnings import resources, unit_warnings
from tests.support.features.durations import IDLE, LATE, RIGHT_WITH_A_WARNING, SOURCE, WEEK_US, view
from tondo.app.catalog.changes import MEANING
from tondo.app.catalog.resources import StoredResource
from tondo.app.control.plan import plan
from tondo.app.control.warnings.units import UnitChecker
from tondo.features.definitions.mistakes.units import bare_number_warnings
from tondo.features.language.expressions import Lit

OLD_WEEK = Lit(WEEK_US, "int")
"""``days(7)`` as earlier releases stored it."""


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
    assert UnitChecker(applied, planned).changes_values("RequestView/r")
    assert not UnitChecker(planned, planned).changes_values("RequestView/r")


def test_a_manual_conversion_is_refused_unless_it_is_applied() -> None:
    """Each form that the hint suggests is accepted."""

    def severities(applied: Any, expr: Any) -> list[str]:
        stored = [StoredResource(each, 1, 1, 0, 0) for each in applied]
        findings = plan(stored, resources(view(x=expr))).warnings
        return [each.severity for each in findings if each.code == "unit-mismatch"]

    by_hand = IDLE / f.days(1) * 1e6
    assert severities([], by_hand) == ["error"]
    assert severities(resources(view(x=by_hand)), by_hand) == ["warning"]
    for fixed in (IDLE / f.days(1), IDLE / 86_400 * 1e6, f.ref("count") / 1e6 / IDLE * f.hours(1)):
        assert severities([], fixed) == []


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
    applied = [StoredResource(each, 1, 1, 0, 0) for each in resources(old.entity, source, old)]
    planned = plan(applied, resources(new))
    assert [change.action for change in planned.changes] == [MEANING]
    assert "This change corrects it" in str(planned.warnings[0])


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
    assert "'n' whose unit is unknown" in warning


def test_a_number_of_days_next_to_a_duration_is_called_wrong():
    """Its unit is known, and both spellings in the hint are accepted."""
    (warning,) = unit_warnings([], resources(view(x=IDLE / f.days(1) < f.days(7))))
    assert "already divided by its unit" in warning
    assert not unit_warnings([], resources(view(x=IDLE / f.days(1) < 7, y=f.days(7) > IDLE)))


@pytest.mark.parametrize("length_days", [30.44, 30.436875, 91.31, 365.2425])
@pytest.mark.parametrize("first", [1, 60, 3_600, 86_400])
def test_a_number_of_average_months_is_not_compared_with_a_duration(length_days, first):
    """In whichever steps the seconds were divided."""
    with pytest.raises(f.DefinitionError, match="in another unit"):
        view(x=IDLE / first / (length_days * 86_400 / first) < f.days(90))


def test_a_duration_as_a_default_is_reported() -> None:
    """Unless the feature is in microseconds."""
    defaults = {"v:late": f.seconds(5), "v:n": f.days(1), "v:wait": f.days(1), "v:count": 5_000_000}
    defined = view(n=f.last(f.col("n")), wait=f.last(f.col("wait_us")))
    service = f.FeatureService("s", [defined], defaults=defaults)
    warnings = unit_warnings([], resources(defined, service))
    assert sorted(warning.split()[4] for warning in warnings) == ["v:late", "v:n"]


@pytest.mark.parametrize("count", [5, 7 * 5, 10, 30, 50, 90, 100, 180, 365, 730])
def test_days_in_milliseconds_are_reported(count: int) -> None:
    """As a window and as a ttl, with the duration that was meant."""
    number = count * 86_400_000
    for each in (view(x=f.count().over(number)), replace(view(), ttl=number)):
        (warning,) = [*unit_warnings([], resources(each)), *bare_number_warnings(each)]
        assert f"days({count}) if it is in milliseconds" in str(warning)


def test_usual_short_windows_are_not_reported() -> None:
    """Although some of them are whole hours or days in another unit."""
    lengths = [*map(f.seconds, (1, 5, 10, 45, 90)), *map(f.minutes, (1, 3, 9, 18, 45, 90, 180))]
    windows = {f"w{n}": f.count().over(length) for n, length in enumerate(lengths)}
    assert not unit_warnings([], resources(view(**windows)))


@pytest.mark.parametrize("length", [f.minutes(36), timedelta(minutes=72), f.hours(1) * 1.2])
def test_a_length_with_a_unit_is_not_taken_for_a_bare_number(length: Any) -> None:
    """Not in a copy either; the same number without a unit is reported and stored alike."""
    number = int(length / timedelta(microseconds=1) if isinstance(length, timedelta) else length)
    stated, bare = (replace(view(x=f.count().over(n)), ttl=n) for n in (length, number))
    assert not [*bare_number_warnings(replace(stated)), *unit_warnings([], resources(stated))]
    assert len([*bare_number_warnings(replace(bare))]) == 2
    assert (resources(stated), stated.fingerprint) == (resources(bare), bare.fingerprint)


EPOCH, N = f.col("at").cast(int), f.col("n")


@pytest.mark.parametrize(
    ("feature", "words"),
    [
        (f.last(N.cast(datetime)), '(col("n") * 1_000_000) if it is in seconds'),
        (f.last(EPOCH - N), "'n' as microseconds"),
        (f.count().where(N.fill_null(0) < EPOCH), "'n' as microseconds"),
        (f.ref("newest").cast(datetime), "'n' as microseconds"),
        (f.last(f.col("k").cast(int).cast(datetime)), 'col("k").cast(int) * 1_000_000'),
        (f.last(EPOCH > 1767225600), "write 1767225600 * 1_000_000."),
        (f.ref("last").cast(int) - 1767225600000, "write 1767225600000 * 1_000."),
    ],
    ids=lambda _: "",
)
def test_a_cast_of_times_next_to_another_unit_is_reported(feature: Any, words: str) -> None:
    """In both directions, and through other features."""
    (warning,) = unit_warnings([], resources(view(newest=f.max(N), x=feature)))
    assert words in warning


def test_the_printed_conversions_give_the_right_times_and_no_warning() -> None:
    """Neither do casts of text, differences of times, or lengths in microseconds."""
    at, in_s = datetime(2025, 5, 31, tzinfo=UTC), 1748649600
    cases = [
        ((N * 1_000_000).cast(datetime), at),
        (EPOCH - (N * 1_000_000), 0),
        (EPOCH > 1767225600 * 1_000_000, False),
        (EPOCH > 1767225600000 * 1_000, False),
        (EPOCH // 1_000_000 == N, True),
        ((f.col("wait_us")).cast(datetime), at),
        (f.col("at").cast(str).cast(datetime), at),
        (EPOCH - f.col("due").cast(int) < 1767225600, True),
        ((EPOCH + 3_600_000_000).cast(datetime), at + timedelta(hours=1)),
    ]
    defined = view(**{f"x{n}": f.last(expr) for n, (expr, _) in enumerate(cases)})
    row = {"k": "a", "at": at, "due": at, "n": in_s, "wait_us": in_s * 10**6}
    values = defined.test([row], at + timedelta(1))
    assert [values[f"x{n}"] for n in range(len(cases))] == [value for _, value in cases]
    assert not unit_warnings(
        [], resources(defined, replace(view(x=f.last((N * 1).cast(datetime))), name="w"))
    )


TERM, TERM_FEATURE = f.ref("term"), f.last(f.col("n") * f.days(1))


@pytest.mark.parametrize(
    "feature",
    [TERM / 86_400, TERM // 7, TERM * (1 / 3_600), TERM > 604_800, TERM + 60, TERM.clip(0, 30)],
)
def test_a_duration_next_to_a_plain_number_is_reported(feature: Any) -> None:
    """The warning names the unit."""
    (warning,) = unit_warnings([], resources(view(term=TERM_FEATURE, x=feature)))
    assert "'term', which is in microseconds" in warning


def test_a_duration_is_followed_to_other_definitions() -> None:
    """To joined rows, request views, defaults and the columns of models."""
    first = view(term=TERM_FEATURE)
    source = replace(SOURCE, name="e", joins=[first])
    second = replace(first, name="w", source=source, features={"x": f.last(f.col("v__term") > 7)})
    request = f.RequestView("r", {}, {"x": f.ref("v:term") > 7})
    service = f.FeatureService("s", [first], defaults={"v:term": 86_400})
    check = UnitChecker([], resources(first, second, request, service))
    warnings = [*check.warnings(), *check.expression_warnings("m", {"x": f.col("v__term") > 7}, {})]
    assert ["is in microseconds" in str(each) for each in warnings] == [True] * 4


def test_right_uses_of_a_duration_are_not_reported() -> None:
    """Durations, zero, conversions, multiples, and moving a time."""
    uses = [TERM / f.days(1), TERM > 0, TERM / 1e6, TERM * 0.5, TERM * 2, f.ref("last") + TERM]
    uses += [int(f.days(7)) < TERM, TERM.fill_null(-1), TERM > IDLE]
    features = {f"x{n}": each for n, each in enumerate(uses)}
    assert not unit_warnings([], resources(view(term=TERM_FEATURE, **features)))


@pytest.mark.parametrize(
    ("feature", "hint"),
    [
        (f.count(f.col("n") > 5), "count().where"),
        (f.count().where(f.col("at").weekday().is_in([6, 7])), "Monday is 0"),
        (f.last(f.col("k").contains("a|b")), "does not support patterns"),
        (f.last(f.col("k") + f"_{f.col('n')}"), "f-strings"),
        (f.last(f.col("n") == float("nan")), "is_null"),
    ],
)
def test_a_feature_that_is_easily_misread_is_reported(feature: Any, hint: str) -> None:
    """It is valid, so the plan only warns."""
    (warning,) = plan([], resources(view(x=feature))).warnings
    assert hint in str(warning)


def test_options_that_are_ignored_or_misread_are_reported() -> None:
    """A ttl next to longer windows only, and a duration for the flag keep=."""
    windowed = replace(view(), features={"n": f.count().over(f.days(7))}, ttl=f.days(1))
    assert "ttl=1d has no effect" in str(plan([], resources(windowed)).warnings[0])
    source = replace(SOURCE, expect=f.Expect({"r": f.col("n") > 0}, keep=f.days(7)))
    assert "read as True" in str(plan([], resources(source)).warnings[0])
