"""Features that would give plausible but wrong values are corrected or get a warning."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import numpy as np
import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

import tondo.features as f
from tests.support.features.functions import evaluate
from tondo.features.batch.bad_value_remarks import bad_value_remarks
from tondo.features.batch.bad_values import BadValueCounts
from tondo.features.batch.join import join_in_memory

X, AT, Q, ZONE = f.col("x"), f.col("at"), f.query_time(), "America/New_York"
NOW = datetime(2025, 1, 10, tzinfo=UTC)
SOURCE = f.Source("s", table="lake.s", event_time="at", schema={"k": str, "x": float, "at": "time"})
HOUR, BY_DAY = AT.in_zone(ZONE).hour(), f.sum(X).by(AT.truncate("day"))
PRESSURES = [0, *np.linspace(1_005, 1_020, 200), 9_999]
MAPS = st.dictionaries(st.sampled_from("abcd"), st.integers(-9, 9))


def view(**features):
    return f.FeatureView("v", entity=f.Entity("k", key="k"), source=SOURCE, features=features)


def rows(values):
    return [{"k": "a", "x": float(x), "at": NOW - timedelta(i + 1)} for i, x in enumerate(values)]


@pytest.mark.parametrize(
    ("feature", "values", "is_coarse"),
    [
        (f.median(X), PRESSURES, True),
        (f.quantile(X, 0.75) - f.quantile(X, 0.25), PRESSURES, True),
        (f.median(-X).by("k").values().max(), PRESSURES, True),
        (f.median(X), PRESSURES[:100], False),
        (f.median(X - 1_000) + 1_000, PRESSURES, False),
        (f.median(X).over(f.events(1_000)), PRESSURES, False),
        (f.median(X), [100, 101, 102] * 50, False),
        (f.median(X), [1_013.2] * 150, False),
        (f.median(X), [np.nan] * 150, False),
    ],
)
def test_coarse_quantiles_are_reported(reported, feature, values, is_coarse):
    tested, counts, totals = view(a=feature, n=f.count()), BadValueCounts(), BadValueCounts()
    tested.test(rows(values), NOW)
    plan = f.resolve(f.Library(), f.FeatureService("service", [tested]))
    spine = pa.table({"k": ["a"], "at": [NOW]})
    join_in_memory(plan, {"s": pa.Table.from_pylist(rows(values))}, spine, "at", False, counts)
    totals.update(counts)
    for findings in (reported, bad_value_remarks(plan, totals, 1)):
        assert ("variation in v:a. " in "\n".join(map(str, findings))) == is_coarse


@given(MAPS, MAPS)
def test_maps_are_multiplied_by_key(a, b):
    floats = {key: float(value) for key, value in b.items()}
    columns = {"a": ("map<str,int>", [a, None]), "b": ("map<str,float>", [floats, floats])}
    dot = sum(a[key] * b[key] for key in a if key in b)
    norms = np.linalg.norm([*a.values()]) * np.linalg.norm([*b.values()])
    assert evaluate(f.dot(f.col("a"), f.col("b")), **columns) == [dot, None]
    cosine = pytest.approx(dot / norms) if norms else None
    assert evaluate(f.cosine(f.col("a"), f.col("b")), **columns) == [cosine, None]


@pytest.mark.parametrize(
    ("feature", "warning"),
    [
        (f.cosine(BY_DAY.values(), BY_DAY.where(X > 1).values()), "by position"),
        (f.dot(f.histogram(X), f.histogram(X.cast(int))), "float and int keys"),
        (f.cosine(BY_DAY, BY_DAY.where(X > 1)), ""),
        (f.dot(BY_DAY.values(), BY_DAY.values()), ""),
        (f.count().by(HOUR).get(Q.hour(), default=0), "local hour()"),
        (f.count().by(HOUR // 6).get(Q.hour() // 6), "local hour()"),
        (f.histogram(HOUR).arg_max().cast(int) == Q.hour(), "local hour()"),
        (f.ref("usual") == Q.hour(), "local hour()"),
        (f.mean(HOUR) - Q.hour(), "local hour()"),
        (f.last(AT.strftime("%F")) == Q.in_zone(ZONE).strftime("%F"), "local strftime()"),
        (f.ref("usual") == Q.in_zone(ZONE).hour(), ""),
        (f.ref("usual") == Q.in_zone("UTC").hour(), ""),
        (f.mode(AT.hour()) == Q.hour(), ""),
    ],
)
def test_mismatched_keys_and_zones_are_reported(reported, feature, warning):
    view(a=feature, usual=f.mode(HOUR)).test(rows([1, 2]), NOW)
    assert warning in "\n".join(map(str, reported)) if warning else not reported


@pytest.mark.parametrize("strict", [True, False])
def test_a_key_is_cast_back_to_a_time(reported, strict):
    best_day = view(a=BY_DAY.arg_max().cast(datetime, strict=strict))
    assert best_day.test(rows([1, 5, 2]), NOW) == {"a": NOW - timedelta(2)}
    assert replace(best_day).fingerprint == best_day.fingerprint
    assert not reported


@pytest.mark.parametrize(
    ("build", "hint"),
    [
        (lambda: BY_DAY.rank(), "arg_max"),
        (lambda: f.cov(X, AT) / f.days(1), "cov does not support type time"),
        (lambda: f.count().where(Q.truncate("month") < AT), "calendar period"),
        (lambda: f.count().by(["k", "x"]), "combine two"),
    ],
)
def test_hints(build, hint):
    with pytest.raises((f.DefinitionError, AttributeError), match=hint):
        view(a=build())
