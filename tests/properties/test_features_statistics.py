"""All engines agree with the oracle on quantiles, modes, moments, decay and computed groups."""

from __future__ import annotations

import math
import random
from dataclasses import replace
from functools import cache
from typing import Any

import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

import tondo.features as f
from tests.support.features import engines, stream_scripts
from tests.support.features.history import plain, same
from tests.support.features.merged_views import random_event
from tests.support.features.oracle import answer
from tests.support.features.staged_tail import reference_cells
from tests.support.features.values import Value
from tondo.features.algebra.cell_merging import CellMerger
from tondo.features.algebra.state import EntityState
from tondo.features.algebra.view import ViewAlgebra, valid_events
from tondo.features.batch import groups
from tondo.features.batch.kernel import AS_OF_COLUMN, features_as_of
from tondo.features.batch.map_reductions import extract_reductions
from tondo.features.batch.tile_updates import tile_updates
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.plan import ViewPlan
from tondo.features.online.loading.tail_cells import tail_cells
from tondo.features.online.reader import FeatureReader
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
    lambda each: each.over(300 * MS, ending=50 * MS),
    lambda each: each.over(f.events(5)),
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


DENSE_SPINE = [(key, 0, time) for key in "pq" for time in range(0, 520_000, 47_000)]
ROTATIONS = st.integers(0, len(VARIANTS) - 1)
EVENTS = engines.events().map(stretch)
TIMES = engines.TIMES.map(lambda time: time * STRETCH)


@pytest.mark.thorough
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
    assert_kernel_matches(statistics_view(rotation, **options), rows, spine, inclusive)


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(len(VARIANTS)))
def test_dense_histories_match_the_oracle(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Every variant has enough events for a value, and maps are built in several batches."""
    monkeypatch.setattr(groups, "_CELLS", 1)
    view, rows = statistics_view(seed), dense_events(seed)
    assert_kernel_matches(view, rows, DENSE_SPINE)
    events = events_table(view.source, rows)
    assert list(tail_cells(view, events, 420_000)) == reference_cells(view, events, 420_000)


@pytest.mark.sampled
@pytest.mark.parametrize(
    "grouped",
    [
        f.sum(X).over(100 * MS).by("s"),
        f.count(X).over(30 * MS).by(N % 3),
        f.max(N * 2**61).over(100 * MS).by("s"),
        f.sum(N * 2**61).over(100 * MS).by("s"),
        f.decayed_mean(X, MS).by("flag"),
        f.last(N * 2**62).over(f.events(3)).by("s"),
    ],
    ids=lambda each: each.kind,
)
def test_reductions_without_maps_match_the_oracle(grouped: f.Aggregation) -> None:
    """Including empty and expired maps, and overflows in events, groups and reductions."""
    names = ("sum", "mean", "min", "max", "median", "length", "stddev", "n_unique")
    features = {name: getattr(grouped.values(), name)() for name in names}
    features["share"] = grouped.count_matches(1) / grouped.length()
    view = replace(engines.view(ttl=40_000), features=features)
    assert extract_reductions(ViewPlan.from_view("v", view, ("a", "b"), tuple(features)))[1]
    for rows in ([], dense_events(0), dense_events(1)):
        assert_kernel_matches(view, rows, DENSE_SPINE)


def dense_events(seed: int) -> list[Row]:
    """Events of two entities, with ties and delays. Odd seeds add NaN and extreme floats."""
    rng, rows = random.Random(seed), []
    for index in range(60):
        row = random_event(rng, 0, seed % 2 == 1 and index < 4)
        time = rng.randrange(40) * 10_001
        row |= {"a": rng.choice("pq"), "n": rng.choice([None, 0, 1, 1, -2, 3]), "at": time}
        rows.append(row | {"known": time + rng.choice([0, 0, 25_000])})
    return rows


def assert_kernel_matches(
    view: f.FeatureView, rows: list[Row], spine: list[Any], inclusive: bool = False
) -> None:
    """Compares a join of (key, key, time) rows with the oracle."""
    spine = [*spine, ("p", 0, 420_000)]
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


@pytest.mark.thorough
@given(rows=EVENTS, rotation=ROTATIONS, cut=TIMES, rng=st.randoms(use_true_random=True))
def test_order_and_splitting_do_not_change_the_bytes(
    rows: list[Row], rotation: int, cut: int, rng: random.Random
) -> None:
    """Cells are the same from single events, from columns, and from blocks with a checkpoint."""
    view = statistics_view(rotation)
    rows = [row if row["x"] == row["x"] else row | {"x": math.nan} for row in rows]
    rows = [row | {"known": row["at"]} if rng.random() < 0.9 else row for row in rows]
    events = valid_events(events_table(view.source, rows), view.source)
    expected, algebra = reference_cells(view, events, cut), ViewAlgebra(view)
    assert list(tail_cells(view, events, cut)) == expected
    states = {key: EntityState(algebra.slots) for key, _ in expected}
    for block in (events[len(events) // 3 :], events[: len(events) // 3]):
        tile_updates(algebra, block).apply_to(states)
        states = {key: EntityState.load(algebra.slots, s.dump()) for key, s in states.items()}
    for key, cell in expected:
        states[key].settle(cut)
        assert states[key].pack() == cell


@pytest.mark.parametrize("rotation", range(len(VARIANTS)))
@pytest.mark.parametrize("count", [8, None], ids=["in C", "in Python"])
def test_merged_cells_equal_the_cell_of_all_events(rotation: int, count: int | None) -> None:
    """Incremental materialization relies on this."""
    view, rng = statistics_view(rotation, count), random.Random(rotation)
    rows = stretch([random_event(rng, 0) | {"a": "p"} for _ in range(20)])
    old, new, both = (
        reference_cells(view, events_table(view.source, part), 1)[0][1]
        for part in (rows[:10], rows[10:], rows)
    )
    merger = CellMerger(ViewAlgebra(view).slots, 1)
    assert merger.merge(old, new) == both


@pytest.mark.thorough
@given(rows=EVENTS, rotation=ROTATIONS, ttl=st.sampled_from([None, 15_000]), data=st.data())
def test_stream_and_online_reader_match_the_oracle(
    rows: list[Row], rotation: int, ttl: int | None, data: st.DataObject
) -> None:
    """A tail and a head are read at several times through a cache, which must not stop decay."""
    view = statistics_view(rotation, ttl=ttl)
    source = replace(view.source, stream="src", partitions=1, event_id=("id", "seq"))
    view = replace(view, source=source)
    service = f.resolve(f.Library.from_definitions([view]), "v:*")
    with stream_scripts.world(stream_scripts.source(1, None, None), []) as world:
        world.source, world.views = source, (view,)
        rows = [r | {"at": (r["at"] or 0) + stream_scripts.START, "known": None} for r in rows]
        for index, step in enumerate([("publish", 0, 0, True), ("restart",), ("land",)]):
            world.do(("append", 0, rows[index::3], data.draw(st.sampled_from([150_000, 1]))))
            world.clock.advance(1)
            world.do(("step", 100, True))
            world.do(step)
        world.finish()
        reader = FeatureReader(service, world.store, cache_us=f.hours(1), clock=world.clock)
        for delay in (1, 700, 200_000, f.days(9_000)):
            time = world.clock.now() + int(delay)
            (served,) = reader.read([{"a": "p", "b": 0}], [time])
            expected = answer(service.views[0], world.landed(source.table), ("p", 0), time)
            for output, *actual in zip(service.outputs, served.values, served.states, strict=True):
                assert engines.agrees(Value(*actual), expected[output.feature], True), output.ref
