"""``including_request()`` agrees with the oracle in every engine, for every aggregation."""

from __future__ import annotations

import random
from dataclasses import replace
from functools import cache

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from hypothesis import given
from hypothesis import strategies as st

import tondo.features as f
from tests.support.features import engines, stream_scripts
from tests.support.features.entries import entry_of
from tests.support.features.history import plain, same
from tests.support.features.merged_views import random_event
from tests.support.features.oracle import answer
from tests.support.features.values import Value
from tondo.features.algebra.view import valid_events
from tondo.features.batch.kernel import AS_OF_COLUMN, features_as_of
from tondo.features.batch.view_test import events_table
from tondo.features.offline.join import join_local
from tondo.features.online.loading.tail_cells import tail_cells
from tondo.features.online.reader import FeatureReader
from tondo.features.online.reads.request_events import create_view_reader
from tondo.features.online.served import NOWHERE
from tondo.features.values.dtypes import to_arrow
from tondo.features.values.keys import key_bytes

X, N, AT = f.col("x"), f.col("n"), f.col("at")
WITH_PREVIOUS = [
    f.mean(X - f.previous(X)),
    f.last(AT - f.previous(AT)),
    f.count().by(f.previous(N)),
]
KINDS = [*engines.every_aggregation(), *WITH_PREVIOUS, f.max(f.col("a") + f.col("s"))]


def including_request(view, aggregations):
    features = {"plain": f.count().over(6_000)}
    for i, aggregation in enumerate(aggregations):
        unwindowed = replace(aggregation, window=None, ending=None, event_count=None)
        for j, window in enumerate([None, 6_000, f.events(1 + i % 4)]):
            features[f"f{i}_{j}"] = unwindowed.over(window).including_request()
    features["share"] = f.ref("plain") / f.count().including_request()
    features["twice"] = 2 * f.ref("share")
    return replace(view, features=features)


def service_plan(view):
    return f.resolve(f.Library(), f.FeatureService("service", [view]))


@cache
def sampled_plan(seed):
    """The plan of a view with an eighth of all kinds."""
    view = engines.view(
        sequence="seq" if seed % 7 < 3 else None,
        ttl=f.milliseconds(2) if seed % 5 < 2 else None,
        event_id=[None, "id", ("id", "a", "seq")][seed % 3],
    )
    return service_plan(including_request(view, KINDS[seed % 8 :: 8])).views[0]


def check_kernel(plan, rows, requests, times, inclusive, lag=0):
    source = plan.view.source
    spine = events_table(source, requests)
    spine = spine.append_column(AS_OF_COLUMN, pa.array(times, to_arrow("time")))
    result = features_as_of(plan, events_table(source, rows), spine, inclusive=inclusive, lag=lag)
    for i, (request, q) in enumerate(zip(requests, times, strict=True)):
        expected = answer(
            plan, rows, (request["a"], request["b"]), q + lag, inclusive, lag, request
        )
        for name, column in result.columns.items():
            (value, state), feature = expected[name], plan.view.features[name]
            assert (name in result.errors and result.errors[name][i]) == (state == "error"), feature
            assert same(plain(column)[i], value), (feature, request, q)


def check_reader(plan, rows, requests, cut):
    view, reader = plan.view, create_view_reader(plan)
    rows = [row for row in rows if row["known"] is not None and row["known"] < cut]
    events = valid_events(events_table(view.source, rows), view.source)
    tail = dict(tail_cells(view, events, cut)).get(key_bytes(("p", 0)))
    cells = () if tail is None else (tail,)
    entry = entry_of(cells, reader)
    for i, request in enumerate(requests):
        q, request = cut + i * i * 300, request | {"a": "p", "b": 0}
        expected = answer(plan, rows, ("p", 0), q, request=request)
        values = reader.with_request(reader.values(entry, q), entry, request, q, q)
        for name, value in zip(reader.names, values, strict=True):
            assert engines.agrees(Value(*value), expected[name], True), view.features.get(name)


@pytest.mark.thorough
@given(st.integers(0, 23), engines.events(), engines.TIMES, st.booleans())
def test_kernel_and_reader_match_oracle(seed, rows, q, inclusive):
    plan, stored, requests = sampled_plan(seed), rows[2:], rows[:5]
    times = [row["at"] if i % 2 and row["at"] is not None else q for i, row in enumerate(requests)]
    check_kernel(plan, stored, requests, times, inclusive)
    check_reader(plan, stored, requests, q)


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(24))
def test_stored_and_simultaneous_requests_match_oracle(seed):
    rng, plan = random.Random(seed), sampled_plan(seed)
    rows = [
        random_event(rng, now, rng.random() < 0.1 * (seed % 2))
        | {"a": rng.choice("pppq"), "id": rng.choice([None, *map(str, range(60))])}
        for now in range(-9_000, 9_000, 1_500)
        for _ in range(rng.randrange(1, 5))
    ]
    requests = rng.sample(rows, 10)
    times = [row["known"] + rng.choice([0, 0, 1, 8_000]) for row in requests]
    check_kernel(plan, rows, requests, times, seed >= 12, lag=700 * (8 <= seed < 16))
    check_reader(plan, rows, requests[:6], 2_000)


@cache
def streamed_plan(source):
    view = stream_scripts.views(source)[0]
    return service_plan(including_request(view, [f.count(), f.last(N, k=2), WITH_PREVIOUS[0]]))


@pytest.mark.thorough
@given(stream_scripts.SOURCES, stream_scripts.SCRIPTS, st.integers(1, 9_000))
def test_streamed_events_count_once(source, script, delay):
    plan = replace(streamed_plan(source), clock="replay")
    with stream_scripts.world(source, []) as world:
        world.views = (plan.views[0].view, world.views[1])
        stream_scripts.played(world, script)
        rows, q = world.landed(source.table), world.clock.now() + delay
        requests = [{"x": 2.5, "n": 1}, *rows[-3:]]
        requests = [{n: row.get(n) for n in source.columns} | {"k": "p"} for row in requests]
        reader = FeatureReader(plan, world.store, cache_us=10**9, clock=world.clock)
        first_reads = reader.read(requests, [q] * len(requests))
        cached_reads = reader.read(requests * 32, [q] * len(requests) * 32)
        spine = events_table(source, requests)
        spine = spine.append_column("event_time", pa.array([q] * len(spine), to_arrow("time")))
        join_local(plan, world.lake, spine, world.folder / "out.parquet")
        joined = pq.read_table(world.folder / "out.parquet")
        for i, request in enumerate(requests):
            answers = answer(plan.views[0], rows, ["p"], q, request=request)
            expected = [answers[output.feature][0] for output in plan.outputs]
            assert same([plain(joined[each.column])[i] for each in plan.outputs], expected)
            if first_reads[i].positions["one"] is not NOWHERE:
                assert same(first_reads[i].values, expected)
                assert same(cached_reads[i].values, expected)
