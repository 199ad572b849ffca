"""All engines agree with the oracle on quantiles, modes, moments, decay and computed groups."""

from __future__ import annotations

from dataclasses import replace
from functools import cache
from typing import Any

import pyarrow as pa
from hypothesis import given
from hypothesis import strategies as st

import tondo.features as f
from tests.support.features import engines
from tests.support.features.history import plain, same
from tests.support.features.oracle import answer
from tondo.features.batch.kernel import AS_OF_COLUMN, features_as_of
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.plan import ViewPlan
from tondo.features.values.dtypes import to_arrow

X, N, S, FLAG, AT = map(f.col, ("x", "n", "s", "flag", "at"))
MS = f.milliseconds(1)
AGGREGATIONS = [
    *(f.median(X), f.quantile(N, 0.9), f.mode(X), f.mode(S), f.mode(FLAG), f.sum(FLAG)),
    *(f.variance(X, ddof=0), f.stddev(N, ddof=0)),
    *(f.slope(X, AT), f.slope(FLAG, N * 2), f.corr(N, X), f.cov(X, N), f.cov(N, FLAG, ddof=0)),
    *(f.skew(X), f.skew(N, bias=False), f.kurtosis(N), f.kurtosis(X, bias=False)),
    *(f.decayed_mean(X, MS), f.decayed_sum(X, MS), f.decayed_sum(N, 70 * MS)),
    *(f.last(X, k=3, distinct=True), f.first(S, k=2, distinct=True)),
]
VARIANTS = [
    lambda each: each,
    lambda each: each.over(240 * MS),
    lambda each: each.where(S != "u").by((N + 1) % 2),
    lambda each: each.over(480 * MS).by(AT),
]
STRETCH = 23
"""Spreads the generated times over several eras of the shortest half-life."""
Row = dict[str, Any]


@cache
def statistics_view(rotation: int, count: int | None = None, **options: Any) -> f.FeatureView:
    """The first ``count`` aggregations, each in one of its variants."""
    features: dict[str, Any] = {
        f"{each.kind}_{index}": VARIANTS[(index + rotation) % len(VARIANTS)](each)
        for index, each in enumerate(AGGREGATIONS[:count])
    }
    if count is None:
        features["doubled"] = f.decayed_sum(1, 50 * MS) * 2
    options |= {name: options[name] * STRETCH for name in ("ttl", "lateness") if options.get(name)}
    return replace(engines.view(**options), features=features)


def stretch(rows: list[Row]) -> list[Row]:
    """Multiplies the events' times by ``STRETCH``."""
    return [row | {n: row[n] and row[n] * STRETCH for n in ("at", "known")} for row in rows]


ROTATIONS = st.integers(0, len(VARIANTS) - 1)
EVENTS = engines.events().map(stretch)
TIMES = engines.TIMES.map(lambda time: time * STRETCH)


@given(
    rows=EVENTS,
    spine=st.lists(st.tuples(engines.A, engines.B, TIMES), max_size=6),
    rotation=ROTATIONS,
    options=engines.OPTIONS,
    inclusive=st.booleans(),
)
def test_kernel_matches_the_oracle(
    rows: list[Row], spine: list[Any], rotation: int, options: Row, inclusive: bool
) -> None:
    """Every value and every error, to the last bit."""
    view, spine = statistics_view(rotation, **options), [*spine, ("p", 0, 420_000)]
    plan = ViewPlan.from_view("v", view, ("a", "b"), tuple(view.features))
    schema = pa.schema({"a": pa.string(), "b": pa.int64(), AS_OF_COLUMN: to_arrow("time")})
    keys = pa.table([*map(list, zip(*spine, strict=True))], schema=schema)
    result = features_as_of(plan, events_table(view.source, rows), keys, inclusive=inclusive)
    for index, (*key, time) in enumerate(spine):
        expected = answer(plan, rows, key, time, inclusive)
        for name, column in result.columns.items():
            value, state = expected[name]
            assert (name in result.errors and result.errors[name][index]) == (state == "error"), (
                name
            )
            assert same(plain(column)[index], value), (name, index)
