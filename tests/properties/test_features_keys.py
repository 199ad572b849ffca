"""All engines agree with the oracle on computed keys and on entities without a key."""

from __future__ import annotations

import math
import tempfile
from collections import Counter
from dataclasses import replace
from functools import cache
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import tondo.features as f
from tests.support.features.consistency import check_consistency
from tests.support.features.history import same
from tests.support.features.key_oracle import service_answers
from tests.support.features.position_join import assert_joined_as_served
from tests.support.features.stream_scripts import START, source, world
from tondo.features.batch.bad_values import BadValueCounts
from tondo.features.batch.join import join_in_memory
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.plan import select_outputs
from tondo.features.definitions.serial import to_data
from tondo.features.offline.joining import spine as spine_module
from tondo.features.offline.joining import staged_join
from tondo.features.offline.joining.join_work import JoinJob
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.tables.event_files import EventFile, EventFiles
from tondo.features.online import consistency
from tondo.features.online.lake_reads import LakeReads
from tondo.features.online.materialize import materialize
from tondo.features.online.reader import FeatureReader
from tondo.features.online.recomputing.positions import REQUEST_TIME_COLUMN
from tondo.features.online.served import NOWHERE
from tondo.features.values.dtypes import to_arrow

SOURCE, TIME = source(2, 15_000, "id"), REQUEST_TIME_COLUMN
K, N, X = f.col("k"), f.col("n"), f.col("x")
# Moves START to the moment when New York's clocks went back in 2024.
TO_CLOCK_CHANGE = 1_730_613_600_000_000 - START


def local_minute(time):
    local = (time.cast(int) + TO_CLOCK_CHANGE).cast("time").in_zone("America/New_York")
    return local.hour() * 60 + local.minute()


def make_view(name, entity, **key):
    ttl = f.milliseconds(30)
    return f.FeatureView(name, entity=entity, source=SOURCE, key=key, ttl=ttl, features={
        "count": f.count(), "mean": f.mean(X).over(f.milliseconds(24)), "k": f.last(K),
        "n": f.last(N), "twice": f.last(N * 2).over(f.milliseconds(24)),
    })  # fmt: skip


VIEWS = USERS, NUMBERS, PAIRS, MINUTES, TOTAL = (
    make_view("users", f.Entity("user", key="user"), user="k"),
    make_view("numbers", f.Entity("number", key="n", type=int), n=N * 2),
    make_view("pairs", f.Entity("pair", key=("k", "high"), type=(str, bool)), high=X > 1),
    make_view("minutes", f.Entity("minute", key="m", type=int), m=local_minute(f.col("at"))),
    make_view("total", f.Entity("everyone")),
)
SERVICE = f.FeatureService("keys", [
    USERS.as_("third", key={"user": f.ref("second:k")}),
    NUMBERS.as_("second", key={"n": f.ref("users:twice")}),
    PAIRS.as_("pair", key={"k": "user", "high": f.ref("cart:high")}),
    NUMBERS.as_("sent", key={"n": f.col("amount").cast(int) * f.ref("total:n")}),
    MINUTES.as_("now", key={"m": local_minute(f.query_time())}),
    f.RequestView("cart", {"amount": float}, {
        "high": f.col("amount") > f.ref("users:n"),
        "both": f.ref("pair:count").fill_null(0) + f.ref("third:count").fill_null(0),
    }),
    USERS, TOTAL,
])  # fmt: skip
TIMES = st.integers(-6, 6).map(lambda step: START + step * 3_000)
KEYS = st.sampled_from(["p", "p", "q", None])
EVENT = st.fixed_dictionaries({
    "id": st.sampled_from([None, None, "a", "b"]), "k": KEYS, "vector": st.none(),
    "x": st.sampled_from([1.5, 0.1, math.nan, None]), "at": TIMES, "known": TIMES,
    "n": st.sampled_from([1, 1, 0, 2, 2**62, None]),
})  # fmt: skip
EVENTS = st.lists(EVENT, min_size=4, max_size=12)
REQUEST = st.fixed_dictionaries(
    {"user": KEYS, "amount": st.sampled_from([2.0, 0.0, math.nan, None]), TIME: TIMES}
)
REQUESTS = st.lists(REQUEST, min_size=3, max_size=5)
SPINE_SCHEMA = pa.schema({"user": pa.string(), "amount": pa.float64(), TIME: to_arrow("time")})


@cache
def stored_plan(lag=0):
    service = replace(SERVICE, lag=f.milliseconds(lag))
    return from_data(to_data(resolve(Library.from_definitions([service]), service)))


def expected_answers(events, row, lag=0, inclusive=False):
    types = {f"@{output.ref}": output.dtype for output in stored_plan().outputs}
    types |= {"user": "str", "amount": "float"}
    service = replace(SERVICE, lag=f.milliseconds(lag))
    return service_answers(service, types, {"src": events}, row, row[TIME], inclusive)


def join_in_stages(plan, events, spine, inclusive, bad_values):
    with tempfile.TemporaryDirectory() as name, pytest.MonkeyPatch.context() as patch:
        patch.setattr(staged_join, "TASK_ROWS", 4)
        patch.setattr(spine_module, "PART_ROWS", 3)
        pq.write_table(events, path := f"{name}/events.parquet")
        files = {"src": EventFiles((EventFile(path, events.num_rows),))}
        job, out = JoinJob(plan, TIME, inclusive, Path(name), 2), Path(name, "out.parquet")
        staged_join.staged_join(job, spine, files, out, staged_join.run_sequentially, bad_values)
        return pq.read_table(out)


@pytest.mark.thorough
@settings(max_examples=10)
@given(EVENTS, REQUESTS, st.sampled_from([0, 3]), st.booleans(), st.data())
def test_joins_match_the_oracle(events, rows, lag, inclusive, data):
    plan, table = stored_plan(lag), events_table(SOURCE, events)
    spine = pa.Table.from_pylist(rows, SPINE_SCHEMA)
    pruned_plan = select_outputs(plan, [data.draw(st.sampled_from(plan.outputs)).column])
    memory_counts, staged_counts = BadValueCounts(), BadValueCounts()
    results = [
        (plan, join_in_memory(plan, {"src": table}, spine, TIME, inclusive, memory_counts)),
        (plan, join_in_stages(plan, table, spine, inclusive, staged_counts)),
        (pruned_plan, join_in_memory(pruned_plan, {"src": table}, spine, TIME, inclusive)),
    ]
    answers = [expected_answers(events, row, lag, inclusive) for row in rows]
    for joined_plan, result in results:
        assert result.column_names[3:] == [output.column for output in joined_plan.outputs]
        for output in joined_plan.outputs:
            expected = [answer[output.ref][0] for answer in answers]
            assert all(map(same, result[output.column].to_pylist(), expected)), output.ref
    errors = Counter(ref for each in answers for ref in each if each[ref][1] == "error")
    assert memory_counts.errors == staged_counts.errors == errors


def assert_served_as_expected(plan, served, answers):
    for result, answer in zip(served, answers, strict=True):
        for output, value, state in zip(plan.outputs, result.values, result.states, strict=True):
            expected_value, expected_state = answer[output.ref]
            assert same(value, expected_value), output.ref
            # Online, an entity is already known before its first event happens.
            assert state == expected_state or (state, expected_state) == ("empty", "absent")


def to_logged_rows(plan, rows, served):
    outputs = list(enumerate(plan.outputs))
    return consistency.LoggedRows(
        pa.Table.from_pylist(rows, SPINE_SCHEMA),
        {o.column: pa.array([s.values[i] for s in served], to_arrow(o.dtype)) for i, o in outputs},
        {v.role: [s.positions.get(v.role, NOWHERE) for s in served] for v in plan.views},
        {o.column: np.ones(len(rows), dtype=bool) for _, o in outputs},
    )


@pytest.mark.thorough
@settings(max_examples=7)
@given(EVENTS, EVENTS, EVENTS, REQUESTS, st.booleans())
def test_served_values_match_the_oracle(loaded, streamed, unseen, rows, is_refreshed):
    loaded = [event | {"known": min(event["known"], START - 1)} for event in loaded]
    plan, query_time = stored_plan(), START + 10_000
    rows = [row | {TIME: query_time} for row in rows]
    with world(SOURCE, loaded) as system:
        system.views = VIEWS

        def start_heads(version):
            for processor in system.everyone():
                processor.start_head(version)

        def publish():
            system.clock.advance(1)
            now = system.clock.now()
            for view in VIEWS:
                materialize(view, system.lake, system.store, now, now=now, start_heads=start_heads)

        def stream(events):
            for partition in (0, 1):
                system.do(
                    ("append", partition, [e | {"known": 0} for e in events[partition::2]], 2_000)
                )
            system.finish()

        def read(reader):
            return reader.read(rows, [query_time] * len(rows))

        publish()
        stream(streamed)
        if is_refreshed:
            publish()
        answers = [expected_answers(system.landed(SOURCE.table), row) for row in rows]
        reader = FeatureReader(plan, system.store, cache_us=10**9, clock=system.clock)
        snapshots = {SOURCE.table: system.lake.describe(SOURCE.table).snapshot}
        lake_reads = LakeReads(plan, system.lake, snapshots, query_time)
        lake_reader = FeatureReader(plan, lake_reads, cache_us=0, clock=system.clock)
        served = read(reader)
        for results in (served, read(reader), read(lake_reader)):
            assert_served_as_expected(plan, results, answers)

        stream(unseen)
        events, logged_rows = system.lake.scan(SOURCE.table), to_logged_rows(plan, rows, served)
        report = check_consistency(plan, {"src": events}, logged_rows)
        fresh_answers = [expected_answers(system.landed(SOURCE.table), row) for row in rows]
        pairs = zip(answers, fresh_answers, strict=True)
        assert report.mismatches == 0
        assert_joined_as_served(plan, system.lake, logged_rows)
        assert report.differences == sum(not same(a[n][0], b[n][0]) for a, b in pairs for n in a)
        outputs = consistency.recompute_outputs(plan, lambda *_: events, logged_rows)
        for name in logged_rows.values:
            assert not consistency.compare_column(name, logged_rows, outputs[name]).mismatches


@pytest.mark.thorough
@settings(max_examples=10)
@given(EVENTS)
def test_a_stream_can_join_a_keyless_view_and_take_its_key_from_it(events):
    facts = replace(SOURCE, name="all", table="lake.all", stream=None)
    joined_source = replace(SOURCE, joins=[replace(TOTAL, source=facts)])
    view = replace(NUMBERS, source=joined_source, key={"n": f.col("total__count") % 2})
    service = f.FeatureService("joined", [view])
    plan = resolve(Library.from_definitions([service]), service)
    events = [event | {"known": min(event["known"], START - 1)} for event in events]
    with world(joined_source, events) as system:
        system.views = (view,)
        system.lake.create(source_table_spec(facts))
        system.lake.append(facts.table, events_table(facts, events))
        system.do(("publish", 0, 0, True))
        system.do(("append", 0, [event | {"known": 0} for event in events], 4_000))
        system.finish()
        sources, rows = {"src": system.landed(SOURCE.table), "all": events}, [{"n": 0}, {"n": 1}]
        types = {f"@{output.ref}": output.dtype for output in plan.outputs} | {"n": "int"}
        answers = [service_answers(service, types, sources, row, START + 9_000) for row in rows]
        reader = FeatureReader(plan, system.store, cache_us=0, clock=system.clock)
        assert_served_as_expected(plan, reader.read(rows, [START + 9_000] * 2), answers)
