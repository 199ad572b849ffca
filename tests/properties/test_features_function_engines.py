"""Functions inside and around aggregations agree with the oracle in every engine."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from functools import cache
from typing import Any

import pyarrow as pa
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import tondo.features as f
from tests.support.features import engines, stream_scripts
from tests.support.features.history import plain, same
from tests.support.features.oracle import answer
from tests.support.features.values import Value
from tondo.features.batch.kernel import AS_OF_COLUMN, features_as_of
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.plan import ViewPlan
from tondo.features.online.reads.views import ViewReader
from tondo.features.values.dtypes import to_arrow
from tondo.features.values.keys import key_bytes

X, N, VECTOR = map(f.col, ("x", "n", "vector"))
ZONE = "America/New_York"
CLOCK_CHANGES = {0: datetime(2024, 3, 10, 4, tzinfo=UTC), 1: datetime(2024, 11, 3, 3, tzinfo=UTC)}
"""Three hours before clocks change in the zone, and one before midnight."""


def near_a_clock_change(time: f.Expr) -> f.Expr:
    """Spreads the generated times, which are microseconds apart, over both nights."""
    number = time.cast(int).hash_bucket(34)
    return ((number % 2).lookup(CLOCK_CHANGES) + number % 17 * f.minutes(20)).in_zone(ZONE)


@cache
def plan_with_functions(view: f.FeatureView) -> ViewPlan:
    """Replaces the view's features."""
    at, now = near_a_clock_change(f.col("at")), near_a_clock_change(f.query_time())
    sums, text = f.sum(X).over(24_000).by("n"), at.strftime("%Y-%m-%d %H:%M")
    features = {
        **{
            name: getattr(sums.values(), name)()
            for name in ("sum", "mean", "min", "stddev", "median", "n_unique")
        },
        "values": sums.values(),
        "entry": sums.get(f.last(N)),
        "overflow": f.max(N).by(X.bins([0, 1])).values().sum(),
        "today": f.count().by(at.truncate("day")).get(now.truncate("day"), 0),
        "hours": f.last(at.truncate("hour"), k=3).sort()[1:][0],
        "latest": f.max(text.parse_time("%Y-%m-%d %H:%M", ZONE)).by(at.week()).values().max(),
        "words": f.last(text.replace(":", " ").split(" ")).where(text.matches("0[13]:")),
        "hours_seen": f.histogram(text.extract(r" (\d+)")).keys(),
        "is_known": f.last(VECTOR).contains(f.last(X)),
        "by_group": f.last(VECTOR).by("n")[0][-1],
        "vectors": f.mean(f.coalesce(VECTOR.mean(), X.sin()).round(2)),
        "extremes": f.concat_list(f.greatest(f.min(X), f.last(N)), f.sum(f.least(X, N).exp())),
    }
    return ViewPlan.from_view(
        view.name, replace(view, features=features), view.entity.keys, tuple(features)
    )


@pytest.mark.thorough
@settings(max_examples=max(20, settings().max_examples // 3))
@given(rows=engines.events(), times=st.lists(engines.TIMES, min_size=1, max_size=3))
def test_kernel_matches_the_oracle(rows: list[dict[str, Any]], times: list[int]) -> None:
    plan = plan_with_functions(engines.view())
    spine = {
        "a": ["p"] * len(times),
        "b": [0] * len(times),
        AS_OF_COLUMN: pa.array(times, to_arrow("time")),
    }
    result = features_as_of(plan, events_table(plan.view.source, rows), pa.table(spine))
    for index, time in enumerate(times):
        expected = answer(plan, rows, ("p", 0), time)
        for name, column in result.columns.items():
            value, state = expected[name]
            is_error = name in result.errors and result.errors[name][index]
            assert is_error == (state == "error"), name
            assert same(plain(column)[index], value), name


@pytest.mark.thorough
@settings(max_examples=max(10, settings().max_examples // 5))
@given(source=stream_scripts.SOURCES, script=stream_scripts.SCRIPTS, files=stream_scripts.FILES)
def test_stream_and_materialization_match_the_oracle(source: Any, script: Any, files: Any) -> None:
    with stream_scripts.world(source, files) as world:
        plan = plan_with_functions(world.views[0])
        world.views = (plan.view, world.views[1])
        stream_scripts.played(world, script)
        reader, now = ViewReader(plan), world.clock.now() + 1
        (cells,) = world.store.read([(reader.id, key_bytes(["p"]))], now)
        if cells.version is not None:
            expected = answer(plan, world.landed(source.table), ["p"], now + 1)
            values = reader.values(reader.decode(cells, now), now + 1)
            for name, value in zip(reader.names, values, strict=True):
                assert engines.agrees(Value(*value), expected[name], True), name
