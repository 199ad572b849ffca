"""Shifted windows and windows of events agree with the oracle in every engine."""

from __future__ import annotations

import random
from dataclasses import replace
from functools import cache

import numpy as np
import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

import tondo.features as f
from tests.support.features import engines, stream_scripts
from tests.support.features.engines import state_of
from tests.support.features.entries import entry_of
from tests.support.features.history import plain, same
from tests.support.features.merged_views import ALL_KINDS, RETRACTABLE, random_event
from tests.support.features.oracle import answer
from tests.support.features.values import Value
from tondo.features.algebra.cell_merging import CellMerger
from tondo.features.algebra.state import EntityState
from tondo.features.algebra.view import ViewAlgebra
from tondo.features.batch.event_windows import keep_newest
from tondo.features.batch.kernel import AS_OF_COLUMN, features_as_of
from tondo.features.batch.queries import Intervals
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.plan import ViewPlan
from tondo.features.durations import Duration
from tondo.features.online.loading.tail_cells import tail_cells
from tondo.features.online.reads.views import ViewReader
from tondo.features.stream.shared_tiles import SharedTiles
from tondo.features.values.dtypes import to_arrow
from tondo.features.values.keys import key_bytes

X, N, S = f.col("x"), f.col("n"), f.col("s")
SHIFTS = [
    (6_000, 0),
    (6_000, 7_300),
    (3_500, 2_000),
    (3_000, 2_500),
    (12_000, 9_000),
    (1_700, 1_000),
]
KINDS = engines.every_aggregation()


def with_windows(view, aggregations):
    """Gives each aggregation several windows, some of which share their storage."""
    features = {"plain": f.count().over(6_000)}
    for i, aggregation in enumerate(aggregations):
        for j, (window, ending) in enumerate(SHIFTS[i % 3 * 2 :][:2]):
            features[f"shifted_{i}_{j}"] = aggregation.over(
                Duration(window), ending=Duration(ending)
            )
        for count in () if view.source.before_image else (1 + i % 2, 5):
            features[f"events_{i}_{count}"] = replace(aggregation, window=None).over(
                f.events(count)
            )
    return replace(view, features=features)


@cache
def sampled_view(seed):
    """A view with an eighth of all kinds."""
    options = {"sequence": "seq" if seed % 3 else None, "ttl": 4_500 if seed % 5 < 2 else None}
    return with_windows(engines.view(**options, hop=None if seed % 7 else 70), KINDS[seed % 8 :: 8])


def plan_of(view):
    return ViewPlan.from_view(view.name, view, view.entity.keys, tuple(view.features))


def random_events(rng, now, unusual_share):
    """Events of two entities, which often have the same times."""
    return [
        random_event(rng, now, rng.random() < unusual_share) | {"a": rng.choice("pppq")}
        for _ in range(rng.randrange(1, 8))
    ]


def check_kernel(view, rows, spine, inclusive):
    plan, (keys, times) = plan_of(view), zip(*spine, strict=True)
    columns = {"a": keys, "b": [0] * len(keys), AS_OF_COLUMN: pa.array(times, to_arrow("time"))}
    events = events_table(view.source, rows)
    result = features_as_of(plan, events, pa.table(columns), inclusive=inclusive)
    values = {name: plain(column) for name, column in result.columns.items()}
    for i, (key, q) in enumerate(spine):
        for name, (value, state) in answer(plan, rows, (key, 0), q, inclusive).items():
            assert (name in result.errors and result.errors[name][i]) == (state == "error"), name
            assert same(values[name][i], value), (view.features[name], key, q)


def check_reader(view, reader, entry, rows, key, times):
    """Reads one cache entry repeatedly, so that its memo must notice each edge that moves."""
    plan = plan_of(view)
    for q in times:
        expected = answer(plan, rows, key, q)
        for name, value in zip(reader.names, reader.values(entry, q), strict=True):
            assert engines.agrees(Value(*value), expected[name], True), (view.features[name], q)


@given(
    seed=st.integers(0, 15),
    rows=engines.events(),
    spine=st.lists(st.tuples(st.sampled_from("pq"), engines.TIMES), min_size=1, max_size=6),
    inclusive=st.booleans(),
)
def test_kernel_matches_oracle(seed, rows, spine, inclusive):
    check_kernel(sampled_view(seed), rows, spine, inclusive)


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(8))
def test_simultaneous_and_late_events_match_oracle(seed):
    rng, view, cut = random.Random(seed), sampled_view(seed), 2_000
    times = range(-9_000, 9_000, 1_500)
    rows = [row for now in times for row in random_events(rng, now, 0.1 * (seed % 3 == 0))]
    check_kernel(view, rows, [(rng.choice("ppq"), q) for q in times], seed % 2 == 1)

    algebra, key = ViewAlgebra(view), key_bytes(("p", 0))
    tails = tail_cells(view, events_table(view.source, [r for r in rows if r["known"] < cut]), cut)
    head_rows = algebra.rows(events_table(view.source, [r for r in rows if r["known"] >= cut]))
    head = state_of(algebra, [row for row in head_rows if row.key == key])
    head.settle(head.newest + 1)
    cells = dict(tails)[key], head.pack_head()
    reader = ViewReader(plan_of(view))
    entry = entry_of(cells, reader)
    queries = [7_501, 7_999, 8_000, 8_299, 8_300, 8_500, 8_700, 8_699, 12_500, 17_000, 28_000]
    check_reader(view, reader, entry, rows, ("p", 0), queries)


@pytest.mark.parametrize("seed", range(6))
def test_shortcuts_for_numbers_match_oracle(seed):
    rng, kinds = random.Random(seed), (f.sum, f.mean, f.stddev, f.min, f.median, f.mode, f.first)
    features = {
        f"f{i}": kind(N if seed > 3 else X).over(f.events(9 - i)) for i, kind in enumerate(kinds)
    }
    view = replace(engines.view(sequence="seq" if seed in (2, 4) else None), features=features)
    algebra, reader = ViewAlgebra(view), ViewReader(plan_of(view))
    floats = [0.0, 0.1, -0.1, 3.0, 1e-20, *[1.7e308, -1.7e308, 5e-324] * (seed % 2)]
    for _ in range(10):
        times = [now - rng.choice([0, 0, 1, 3]) for now in range(12)]
        rows = [
            random_event(rng, 12) | {"a": "p", "at": time, "x": rng.choice(floats)}
            for time in times
        ]
        event_rows, cut = [*algebra.rows(events_table(view.source, rows))], rng.randrange(13)
        states = state_of(algebra, event_rows[:cut]), state_of(algebra, event_rows[cut:])
        cells = tuple(state.pack() for state in states)
        check_reader(view, reader, entry_of(cells, reader), rows, ("p", 0), [13])


@cache
def streamed_views(source):
    views = stream_scripts.views(source)
    return tuple(with_windows(view, [*view.aggregations.values()][:4]) for view in views)


@given(
    source=stream_scripts.SOURCES,
    script=stream_scripts.SCRIPTS,
    files=stream_scripts.FILES,
    delays=st.lists(st.integers(1, 20_000), min_size=1, max_size=3),
)
def test_stream_and_materialization_match_oracle(source, script, files, delays):
    with stream_scripts.world(source, files) as world:
        world.views = streamed_views(source)
        stream_scripts.played(world, script)
        rows, now = world.landed(source.table), world.clock.now() + 1
        for view in world.views:
            reader = ViewReader(plan_of(view))
            (cells,) = world.store.read([(reader.id, key_bytes(["p"]))], now)
            if cells.version is not None:
                times = [now + delay for delay in delays]
                check_reader(view, reader, reader.decode(cells, now), rows, ["p"], times)


@pytest.mark.sampled
@pytest.mark.parametrize("seed", [1, 2, 4, 7, 8, 9, 12])
def test_all_writers_produce_the_same_bytes(seed, monkeypatch):
    monkeypatch.setattr("tondo.features.stream.shared_tiles._MIN_VECTORIZED_EVENTS", 1)
    if seed < 8:
        view = sampled_view(seed)
    elif seed < 12:
        view = with_windows(ALL_KINDS.view, [slot.spec for slot in ALL_KINDS.slots][seed % 4 :: 6])
    else:
        view = with_windows(RETRACTABLE.view, RETRACTABLE.view.aggregations.values())
    rng, algebra, key = random.Random(seed), ViewAlgebra(view), key_bytes(("p", 0))
    slots, shared_tiles = algebra.slots, SharedTiles(algebra)
    rows, now, head = [], -9_000, EntityState(slots)
    tail = head.pack()

    def reference(events):
        event_rows = algebra.rows(events_table(view.source, events))
        state = state_of(algebra, [row for row in event_rows if row.key == key])
        state.settle(now + 1)
        return state

    for _ in range(9):
        now += rng.choice([0, 1, 999, 1_000, 2_000, 6_000])
        block = random_events(rng, now, 0.05)
        block[0]["a"] = "p"
        rows += block
        expected, new = reference(rows), reference(block)
        merger, old_tail, tail = CellMerger(slots, now + 1), tail, expected.pack()
        assert dict(tail_cells(view, events_table(view.source, rows), now + 1))[key] == tail
        assert merger.merge(old_tail, new.pack()) == tail

        updates = shared_tiles.updates(events_table(view.source, block))
        if rng.random() < 0.2:
            head = EntityState.load(slots, head.dump())
        updates.apply_to({key: head, key_bytes(("q", 0)): EntityState(slots)})
        head.settle(now + 1)
        assert (head.pack_head(), head.dump()) == (expected.pack_head(), expected.dump())


@given(st.lists(st.lists(st.integers(0, 20), max_size=30), max_size=3), st.integers(0, 8))
def test_each_query_keeps_its_newest_events(entities, count):
    pairs = [(20 * i + first, 20 * i + 20) for i, firsts in enumerate(entities) for first in firsts]
    first, end = np.array(pairs, np.int64).reshape(-1, 2).T
    kept = keep_newest(Intervals(first, end, 60), count)
    assert (np.diff(kept.end) >= 0).all()
    for q in range(60):
        expected = np.flatnonzero((first <= q) & (q < end))[::-1][:count]
        assert set(np.flatnonzero((kept.first <= q) & (q < kept.end))) == set(expected)
