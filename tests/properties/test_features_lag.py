"""With a ``lag``, a served value equals the join's or is marked, and late data is not marked."""

from __future__ import annotations

import random
from typing import Any

import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

import tondo.features as f
from tests.support.features.history import REQUESTS, Event, History, histories, same
from tests.support.features.oracle import joined
from tondo.features.batch.view_test import events_table
from tondo.features.durations import DAY, HOUR
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.freshness import Freshness, ViewFreshness
from tondo.features.online.materialize import materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.online.reader import FeatureReader
from tondo.features.online.reads.staleness import LatestFreshness
from tondo.features.testing import ManualClock

NOW, LAG = 100 * DAY, 2 * DAY


@given(
    history=histories(lag=700) | histories(lag=6_000),
    cut=st.integers(10_000, 24_000),
    q=st.integers(24_000, 40_000),
    rows=st.lists(REQUESTS, min_size=1, max_size=4),
)
def test_a_streamed_value_equals_the_oracle_or_is_marked(
    history: History, cut: int, q: int, rows: list[Event]
) -> None:
    history.materialize(cut)
    history.fill(q)
    reader = FeatureReader(history.plan, history.store, cache_us=0, clock=ManualClock(q))
    sources = {view.view.source.name: history.rows(view) for view in history.plan.views}
    streams = {view.role for view in history.plan.views if view.view.source.stream}
    for row, served in zip(rows, reader.read(rows, [q] * len(rows)), strict=True):
        expected = joined(history.plan, sources, row, q)
        for output, value, substitute in zip(
            history.plan.outputs, served.values, served.substitutes, strict=True
        ):
            if output.view in streams and substitute == "none":
                assert same(value, expected[output.column]), output.ref


def generate_view(rng: random.Random) -> f.FeatureView:
    options = rng.choice(
        [{}, {}, {"available_at": "known"}, {"available_at": "known", "lateness": f.hours(5)}]
    )
    schema = {"k": str, "x": float, "s": str, "at": "time", "known": "time"}
    source = f.Source("s", table="lake.s", event_time="at", schema=schema, **options)
    x = f.col("x")
    features = {
        "n": f.count(),
        "n_7d": f.count().over(f.days(7)),
        "n_3h": f.count().over(f.hours(3)),
        "earlier": f.sum(x).over(f.days(2), ending=f.days(rng.randint(1, 3))),
        "large": f.max(x).where(x > 6),
        "last": f.last(x),
        "newest": f.mean(x).over(f.events(3)),
        "by": f.count(x).by("s"),
        "change": f.last(x - f.previous(x)),
        "decayed": f.decayed_sum(x, f.days(1)),
        "own": f.sum(x - f.previous(x)).where(x > 4).including_request(),
        "idle": (f.query_time() - f.last(f.col("at"))) / f.days(1),
    }
    chosen = dict(rng.sample([*features.items()], rng.randint(1, 6)))
    ttl = rng.choice([None, f.days(3)])
    return f.FeatureView(
        "v", entity=f.Entity("k", key="k"), source=source, features=chosen, ttl=ttl
    )


def generate_events(rng: random.Random, key: str, until: int) -> list[dict[str, Any]]:
    times = [until - 1 - int(rng.expovariate(1 / (2 * DAY))) for _ in range(rng.randint(1, 8))]
    return [
        {
            "k": key,
            "x": rng.choice([None, 1.0, 5.0, 9.0]),
            "s": rng.choice("uvw"),
            "at": time - rng.choice([0, 0, HOUR, 4 * HOUR]),
            "known": time,
        }
        for time in times
    ]


def serve(view: f.FeatureView, events: list[dict[str, Any]], rows: list[dict[str, Any]]) -> Any:
    """Returns the plan, and the rows as a cached reader serves them the second time."""
    plan = f.resolve(f.Library(), f.FeatureService("svc", [view], lag=f.days(2)))
    lake, store = MemoryLake(), MemoryStore()
    lake.create(source_table_spec(view.source))
    lake.append("lake.s", pa.table(events_table(view.source, events)))
    version = materialize(view, lake, store, NOW, now=NOW).version
    newest = max(event[view.source.available_at] for event in events)
    freshness = LatestFreshness(Freshness({version.view: ViewFreshness(NOW, newest=newest)}))
    reader = FeatureReader(plan, store, cache_us=DAY, clock=ManualClock(NOW), freshness=freshness)
    reader.read(rows, [NOW] * len(rows))
    return plan, reader.read(rows, [NOW] * len(rows))


@pytest.mark.parametrize("seed", range(40))
def test_a_loaded_value_equals_the_oracle_or_is_marked(seed: int) -> None:
    rng = random.Random(seed)
    view, ends = generate_view(rng), {f"k{n}": NOW - rng.randint(0, 4) * DAY for n in range(12)}
    events = [event for key, end in ends.items() for event in generate_events(rng, key, end)]
    rows = [{"k": key, "x": 7.0} for key in ends]
    plan, results = serve(view, events, rows)
    for row, served in zip(rows, results, strict=True):
        expected = joined(plan, {"s": events}, row, NOW)
        for output, value, substitute in zip(
            plan.outputs, served.values, served.substitutes, strict=True
        ):
            is_equal = value == pytest.approx(expected[output.column])
            assert is_equal or substitute == "skewed", output.ref
        assert ("lag of 2d" in served.reason) == ("skewed" in served.substitutes)
        is_traced = view.source.available_at == "at" and not {"by", "own"} & {*view.features}
        if is_traced and ends[row["k"]] < NOW - LAG:  # the others' events do not matter
            assert {*served.substitutes} == {"none"}


@pytest.mark.parametrize("seed", range(20))
def test_nothing_is_marked_if_events_are_as_late_as_declared(seed: int) -> None:
    rng = random.Random(seed)
    view, keys = generate_view(rng), [f"k{n}" for n in range(5)]
    events = [event for key in keys for event in generate_events(rng, key, NOW - LAG)]
    _, results = serve(view, events, [{"k": key, "x": 7.0} for key in keys])
    assert {substitute for served in results for substitute in served.substitutes} == {"none"}
