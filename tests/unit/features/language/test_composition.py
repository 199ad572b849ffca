"""Aggregations work as expressions, without names of their own."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

import tondo.features as f
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.serial import to_data
from tondo.features.language.feature_text import format_feature

X, AT = f.col("x"), f.col("at")
NOW = datetime(2025, 1, 10, tzinfo=UTC)
SOURCE = f.Source("s", table="lake.s", event_time="at", schema={"k": str, "x": float, "at": "time"})
ROWS = [{"k": "a", "x": float(x), "at": NOW - timedelta(days=x)} for x in (1, 2, 5)]


def view(**features):
    return f.FeatureView("v", entity=f.Entity("k", key="k"), source=SOURCE, features=features)


@pytest.mark.parametrize(
    ("feature", "expected"),
    [
        (f.sum(X).over(f.days(3)) / f.sum(X), 3 / 8),
        (1 - f.count(), -2),
        (f.count() == 3, True),
        (f.min(X) != f.max(X), True),
        ((f.count() == 0) | (f.last(X) == f.min(X)), True),
        (f.when(f.count() == 3, f.max(X), None), 5.0),
        (f.sum(X).over(f.hours(1)).fill_null(0), 0.0),
        (f.max(X).clip(high=2), 2.0),
        ((f.query_time() - f.first(AT)) / f.days(1), 5.0),
        (f.max(AT) - f.min(AT) > f.days(3), True),
        (f.last(AT + f.days(1)).day(), 10),
    ],
)
def test_composed_feature_has_its_value_after_being_stored(feature, expected):
    original = view(composed=feature)
    stored = from_data(to_data(original))
    assert (stored, stored.fingerprint) == (original, original.fingerprint)
    assert f.FeatureView.test(stored, ROWS, NOW) == {"composed": expected}
    assert [*stored.dtypes()] == ["composed"]


def test_equal_aggregations_are_stored_once():
    shared = view(total=f.sum(X), mean=f.sum(X) / f.count(), square=f.count() * f.count())
    assert len(shared.aggregations) == 2


def test_aggregations_still_compare_as_definitions():
    assert f.sum(X) == f.sum(X) != f.mean(X)
    assert len({f.sum(X), f.sum(X), f.mean(X)}) == 2
    assert f.sum(X) not in (None, object())
    with pytest.warns(UserWarning, match="not its value"):
        assert f.count() not in (0, 1)


def test_every_option_shows_in_the_text_and_the_fingerprint():
    week = f.days(7)
    features = [
        *(f.sum(X).over(week, ending=ending) for ending in (None, f.days(0), week)),
        *(f.sum(X).over(f.events(count)) for count in (1, 2)),
        *(f.sum(f.previous(X, **options)) for options in ({}, {"by": "k"}, {"within": week})),
        *(f.decayed_sum(X, half_life=half_life) for half_life in (week, 2 * week)),
        *(f.last(X, k=2, distinct=distinct) for distinct in (True, False)),
        *(f.variance(X, ddof=ddof) for ddof in (0, 1)),
        *(f.skew(X, bias=bias) for bias in (True, False)),
        *(f.quantile(X, share) for share in (0.1, 0.9)),
        *(f.slope(X, against) for against in (X, AT)),
        *(f.count().by(group) for group in (AT.hour(), AT.day())),
        f.sum(X).over(week).including_request(),
    ]
    assert len({format_feature(feature) for feature in features}) == len(features)
    assert len({view(a=feature).fingerprint for feature in features}) == len(features)
