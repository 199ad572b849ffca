"""Generates views and events, and compares the engines on them."""

from __future__ import annotations

import math
from functools import cache
from typing import Any

from hypothesis import strategies as st

import tondo.features as f
from tests.support.features.history import same
from tests.support.features.values import Value
from tondo.features import (
    Entity,
    FeatureView,
    Source,
    approx_distinct,
    col,
    count,
    distinct,
    first,
    histogram,
    last,
    mean,
    query_time,
    ref,
    stddev,
    top_k,
    variance,
)
from tondo.features import max as greatest
from tondo.features import min as least
from tondo.features import sum as total
from tondo.features.algebra.state import EntityState
from tondo.features.algebra.view import EventRow, ViewAlgebra

SCHEMA = {
    "a": str,
    "b": int,
    "x": float,
    "n": int,
    "flag": bool,
    "s": str,
    "vector": list[float],
    "tags": list[str],
    "clicks": list[int],
    "seq": int,
    "id": str,
    "at": "time",
    "known": "time",
}
FLOATS = st.one_of(
    st.sampled_from([0.0, -0.0, 1.0, -1.5, 0.1, 1e300, -1e300, 5e-324]),
    st.floats(allow_nan=True, allow_infinity=True),
    st.integers(-20, 20).map(float),
)
TIMES = st.one_of(st.integers(-9, 12).map(lambda n: n * 1_500), st.integers(-13_000, 18_000))
A = st.sampled_from(["p"] * 12 + ["q", "", None])
B = st.sampled_from([0] * 12 + [1, -1, None])
OPTIONS = st.fixed_dictionaries(
    {
        "sequence": st.sampled_from([None, "seq"]),
        "event_id": st.sampled_from([None, "id", ("id", "seq"), ("n", "flag", "s")]),
        "lateness": st.sampled_from([None, 0, 7_000]),
        "ttl": st.sampled_from([None, 4_500, 15_000]),
        "hop": st.sampled_from([None, 70]),
    }
)
MOMENTS = st.integers(0, 25).flatmap(lambda n: TIMES if n else st.none())


def lists(*items: Any) -> st.SearchStrategy[Any]:
    """Null, and short lists of these items and nulls."""
    return st.one_of(st.none(), st.lists(st.sampled_from([None, *items]), max_size=3))


@st.composite
def events(draw: st.DrawFn) -> list[dict[str, Any]]:
    """A few events of a few entities, most things null now and then."""
    row = st.fixed_dictionaries(
        {
            "a": A,
            "b": B,
            "x": st.one_of(st.none(), FLOATS),
            "n": st.one_of(
                st.none(), st.sampled_from([0, 3, 2**63 - 1, -(2**63)]), st.integers(-9, 9)
            ),
            "flag": st.one_of(st.none(), st.booleans()),
            "s": st.one_of(st.none(), st.sampled_from(["u", "v", "é", ""])),
            "vector": lists(0.0, -0.0, 1.5, -2.0, math.nan, -math.inf),
            "tags": lists("", "a", "ab", "a\0", "é"),
            "clicks": lists(0, 1, -1, 2**63 - 1, -(2**63)),
            "seq": st.one_of(st.none(), st.integers(0, 2)),
            "id": st.one_of(st.none(), st.sampled_from(["i", "j", "k", "l"])),
            "at": MOMENTS,
            "known": MOMENTS,
        }
    )
    return draw(st.lists(row, min_size=draw(st.sampled_from([0, 4, 12])), max_size=24))


@cache
def view(**options: Any) -> FeatureView:
    """Every aggregation, with and without windows, filters and groups."""
    source = Source("src", table="lake.src", event_time="at", available_at="known",
                    schema=SCHEMA, sequence=options.pop("sequence", None),
                    event_id=options.pop("event_id", None),
                    lateness=options.pop("lateness", None))  # fmt: skip
    entity = Entity("pair", key=("a", "b"), type=(str, int))
    x, n, s, vector = col("x"), col("n"), col("s"), col("vector")
    return FeatureView("v", entity=entity, source=source, features={
        "count": count(), "count_w": count().over(6_000), "count_x": count(x).over(24_000),
        "sum": total(x), "sum_w": total(x).over(12_000), "sum_n": total(n).over(30_000),
        "mean": mean(x), "mean_w": mean(x).over(6_000), "share": mean(x > 0).over(24_000),
        "mean_n": mean(n), "mean_where": mean(x).over(20_000).where(col("flag")),
        "min": least(x).over(9_000), "max": greatest(x), "max_s": greatest(s).over(24_000),
        "min_n": least(n), "min_flag": least(col("flag")),
        "var": variance(x).over(30_000), "std_n": stddev(n), "var_all": variance(x),
        "first": first(x), "first_w": first(s).over(12_000), "last": last(x),
        "last_w": last(n).over(12_000), "last_at": last(col("at")), "last_3": last(x, k=3),
        "first_2w": first(s, k=2).over(24_000), "last_flag": last(col("flag")).where(n >= 0),
        "top": top_k(x, k=2), "top_w": top_k(s, k=3).over(12_000),
        "distinct": distinct(x), "distinct_w": distinct(s).over(12_000),
        "about": approx_distinct(x), "about_w": approx_distinct(n).over(12_000),
        "about_by": approx_distinct(x).over(24_000).by("s"),
        "hist": histogram(s), "hist_w": histogram(n).over(12_000), "hist_x": histogram(x),
        "hist_by": histogram(n).over(24_000).by("s"),
        "by_s": mean(x).over(24_000).by("s"), "by_n": count(x).by("n"),
        "by_flag": last(s, k=2).by("flag"), "by_sum": total(n).over(12_000).by("s"),
        "fails": total(n * 2).over(24_000), "fails_by": count().where(n + 1 > 0).by("s"),
        "gap": ref("mean") - ref("mean_w"), "since": query_time() - ref("last_at"),
        "of_error": ref("fails").fill_null(7),
        "vector": last(vector), "vector_w": first(vector).over(12_000), "vectors": count(vector),
        "tags": last(col("tags")).over(24_000), "tags_by": first(col("tags")).by("s"),
        "clicks": first(col("clicks")), "clicks_w": last(col("clicks")).over(12_000).where(x > 0),
        "events": f.last_events(["flag", "s", "x", "n"], k=3),
        "events_w": f.last_events({"twice": n * 2, "at": "known"}, k=2).over(12_000).where(x < 9),
        "events_by": f.last_events(["x", "id"], k=2).by("flag"),
        "events_mean": ref("events_x").mean(), "events_second": ref("events_s")[1],
        "either": ref("vector").fill_null(ref("vector_w")),
    }, **options)  # fmt: skip


def every_aggregation() -> list[f.Aggregation]:
    """One or more aggregations of every kind, to combine with windows."""
    x, n, s = col("x"), col("n"), col("s")
    return [
        *view().aggregations.values(),
        f.last(x).by("s"),
        f.first(x).where(n + 1 > 0),
        f.last(n * 2).by("flag"),
        f.mode(s),
        f.slope(x, f.col("at")),
        f.corr(x, n).by("flag"),
        f.skew(x),
        f.variance(x, ddof=0),
        f.decayed_mean(x, half_life=f.milliseconds(3)),
        f.decayed_sum(x, half_life=f.milliseconds(3)),
        f.last(s, k=2, distinct=True),
        f.first(n, k=2, distinct=True),
        f.sum(f.col("flag")),
        f.mean(x).by(n + 1),
        f.count().by(f.col("at")),
        f.median(x),
        f.quantile(n, 0.9).by("s"),
        f.last_events(["n"], k=2)["n"],
    ]


def state_of(algebra: ViewAlgebra, rows: list[EventRow]) -> EntityState:
    """The state of one entity after these events."""
    state = EntityState(algebra.slots)
    for row in rows:
        state.add(row)
    return state


def agrees(found: Value, expected: tuple[Any, str], known: bool) -> bool:
    """The same value; the same state, but that an entity with events to come is known already."""
    states = {"absent", "empty"} if known else {"absent"}
    same_state = found.state == expected[1] or {found.state, expected[1]} <= states
    return same_state and same(found.value, expected[0])
