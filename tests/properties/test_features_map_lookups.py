"""Computing one entry of a map gives the same values and errors as computing the whole map."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import tondo.features as f
from tondo.examples.bench.synthetic_events import JoinInput
from tondo.features.batch.bad_values import BadValueCounts
from tondo.features.batch.join import join_in_memory
from tondo.features.batch.map_lookups import find_lookups
from tondo.features.definitions.plan import ServicePlan
from tondo.features.durations import HOUR
from tondo.features.offline.ingest import ingest
from tondo.features.offline.join import join_local
from tondo.features.values.dtypes import to_arrow

SCHEMA = {"k": int, "g": int, "n": int, "x": float, "at": "time", "known": "time"}
SOURCE = f.Source("s", table="lake.s", event_time="at", available_at="known", schema=SCHEMA)
G, N, X = map(f.col, "gnx")
AGGREGATIONS = [
    *(f.count(), f.count(X), f.sum(X), f.sum(N), f.sum(N * 2**61), f.max(N * 2**62), f.last(X)),
    *(f.first(N), f.distinct(N), f.approx_distinct(N), f.mode(N), f.median(X), f.slope(X, N)),
    *(f.decayed_sum(X, f.minutes(5)), f.decayed_mean(X, f.minutes(5))),
]


def random_rows(size: int, groups: int = 4) -> pa.Table:
    """Events or spine rows, with nulls, ties and delays."""
    rng = np.random.default_rng(size)
    values = {n: rng.integers(0, high, size) for n, high in {"k": 3, "g": groups, "n": 3}.items()}
    floats = np.where(rng.random(size) < 0.02, np.nan, rng.normal(size=size))
    columns = {
        n: pa.array(v, mask=rng.random(size) < 0.1) for n, v in {**values, "x": floats}.items()
    }
    at = rng.integers(0, 60, size) * HOUR
    times = {"at": at, "known": at + rng.choice([0, 0, 5 * HOUR], size)}
    return pa.table(columns | {n: pa.array(v, to_arrow("time")) for n, v in times.items()})


def build_plan(maps: list[Any], key: Any, *outputs: str) -> ServicePlan:
    """A service in which two roles with the same entity look up different keys in each map."""
    features = {f"m{index}": each for index, each in enumerate(maps)}
    entity = f.Entity("k", key="k", type=int)
    views = [
        f.FeatureView(name, entity=entity, source=SOURCE, features=features, ttl=f.hours(2))
        for name in "vw"
    ]
    entries = {f"v_{name}": f.ref(f"v:{name}").get(key) for name in features}
    other_key = N if isinstance(maps[0].group, str) and maps[0].group == "g" else key
    entries["other"] = f.ref("w:m0").get(other_key)
    request = f.RequestView("r", request={"g": int, "n": int}, features=entries)
    service = f.FeatureService("service", [request, *outputs])
    return f.resolve(f.Library.from_definitions([*views, service]), service)


def compare(maps: list[Any], key: Any, events: pa.Table, spine: pa.Table) -> BadValueCounts:
    """Compares a join with one that also returns the maps."""
    plan, whole = build_plan(maps, key), build_plan(maps, key, "v:*", "w:m0")
    assert sum(len(find_lookups(plan, view)) for view in plan.views) == len(maps) + 1
    assert not any(find_lookups(whole, view) for view in whole.views)
    bad, expected_bad = BadValueCounts(), BadValueCounts()
    actual = join_in_memory(plan, {"s": events}, spine, "at", bad_values=bad)
    expected = join_in_memory(whole, {"s": events}, spine, "at", bad_values=expected_bad)
    for name in actual.column_names:
        assert repr(actual[name].to_pylist()) == repr(expected[name].to_pylist()), name
    assert bad == expected_bad
    return bad


@pytest.mark.sampled
@pytest.mark.parametrize("window", [None, f.hours(9), f.events(5)])
@pytest.mark.parametrize(("events", "rows"), [(200, 150), (0, 5), (5, 0), (90, 2)])
def test_every_kind_matches(window: Any, events: int, rows: int) -> None:
    """Including unknown keys, expired maps, and overflows in other groups."""
    maps = [(each if window is None else each.over(window)).by("g") for each in AGGREGATIONS]
    compare(maps, G, random_rows(events), random_rows(rows, groups=5))


def test_every_type_of_key_matches() -> None:
    """Keys are compared as strings, and can fail."""
    earlier = f.query_time() - f.hours(1)
    for group, key in [(G > 1, G > 2), ("at", earlier), (G, "1"), (G.cast(str), G * 2**62)]:
        compare([f.sum(X).by(group)], key, random_rows(200), random_rows(150))


def test_too_many_groups_are_still_an_error() -> None:
    """Only for the rows that see more than 1,000."""
    bad = compare([f.count().by("g")], G, random_rows(9_000, 3_000), random_rows(50, 3_000))
    assert 0 < bad.errors["r:v_m0"] < 40


def test_a_key_from_a_feature_needs_the_whole_map() -> None:
    """The kernel cannot know that key in advance."""
    plan = build_plan([f.count().by("g")], f.ref("w:m0").get(G))
    assert not any(find_lookups(plan, view) for view in plan.views)


def test_staged_join_passes_each_view_its_own_keys(tmp_path: Path) -> None:
    """Views of one entity otherwise share a file of keys."""
    maps, events, spine = [f.count().by("g")], random_rows(200), random_rows(150)
    lake, out = JoinInput(tmp_path).lake, tmp_path / "out.parquet"
    pq.write_table(events, tmp_path / "events.parquet")
    ingest(lake, SOURCE, [tmp_path / "events.parquet"])
    join_local(build_plan(maps, G), lake, spine, out, time_column="at", always_staged=True)
    expected = join_in_memory(build_plan(maps, G, "v:*", "w:*"), {"s": events}, spine, "at")
    names = ["r__v_m0", "r__other"]
    assert pq.read_table(out).select(names) == expected.select(names)
