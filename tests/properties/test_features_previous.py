"""All engines compute ``previous()`` as the naive oracle does."""

from __future__ import annotations

import math
import tempfile
from contextlib import closing
from datetime import UTC, datetime
from functools import cache
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.crashes import Fuse
from tests.support.features import engines
from tests.support.features.history import plain, same
from tests.support.features.oracle import answer
from tests.support.features.previous_world import Row, World
from tondo import features as f
from tondo.features.batch.kernel import AS_OF_COLUMN, features_as_of
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.plan import ViewPlan
from tondo.features.values.dtypes import to_arrow
from tondo.features.values.timestamps import to_epoch_micros

X, N, S, AT = map(f.col, ("x", "n", "s", "at"))
FEATURES = {
    "change": f.mean(X - f.previous(X)).over(12_000),
    "gaps": f.last(AT - f.previous(AT), k=30).over(24_000),
    "pairs": f.histogram(f.previous(S).fill_null("?") + f.previous(X.cast(str))).over(24_000),
    "filled": f.count(f.previous(X.fill_null(1.0))).over(6_000),
    "rises": f.count().where(f.previous(N) < N).over(12_000),
    "fails": f.sum(f.previous(N * 2)).over(6_000),
    "tags": f.last(f.previous(f.col("tags"))).over(24_000),
    "by": f.last(f.previous(X, by="s"), k=30).where(f.col("flag")).over(24_000),
    "firsts": f.count().where(f.previous(AT, by=["s", "flag"]).is_null()).over(24_000),
    "recent": f.count(f.previous(AT, within=f.milliseconds(3))).over(24_000),
    "moves": f.count().by(f.previous(S) + S).over(24_000),
    "slope": f.slope(X, f.previous(X)).over(24_000),
    "earlier": f.sum(f.previous(X)).over(12_000, ending=f.milliseconds(3)),
    "hours": f.histogram(f.previous(AT).in_zone("Europe/Berlin").hour()).over(24_000),
}
UNWINDOWED = {"last": f.last(f.previous(X)), "most": f.max(f.previous(S)).over(f.events(2))}
ENTITIES: dict[str, dict[str, Any]] = {
    "column": {"entity": f.Entity("a", key="a")},
    "computed": {"entity": f.Entity("a", key="a"), "key": {"a": f.col("a").fill_null("q")}},
    "keyless": {"entity": f.Entity("everyone", key=())},
}
OPTIONS = st.fixed_dictionaries({
    "key": st.sampled_from([*ENTITIES]), "is_windowed": st.booleans(),
    "sequence": st.sampled_from([None, "seq"]), "event_id": st.sampled_from([None, None, "id"]),
    "lateness": st.sampled_from([None, 7_000]),
    "duplicates_within": st.sampled_from([None, f.milliseconds(2)]),
})  # fmt: skip
REQUESTS = [{"a": "p"}, {"a": "q"}]
CLOCKS_CHANGE = to_epoch_micros(datetime(2025, 3, 30, 1, tzinfo=UTC))
TIMES = st.sampled_from([0, 0, 0, -1, -3_000, -9_000, -40_000, 2_000])
ROWS = st.lists(st.fixed_dictionaries({
    "a": st.sampled_from(["p", "p", "p", "q", None]), "at": TIMES,
    "x": st.sampled_from([0.1, -2.0, 7.0, math.nan, None]),
    "n": st.sampled_from([1, 2, -3, 2**62, None]), "s": st.sampled_from(["u", "v", None]),
    "flag": st.sampled_from([True, True, False, None]), "seq": st.sampled_from([None, 0, 1]),
    "tags": st.sampled_from([None, [], ["a", None], ["b"]]), "id": st.sampled_from([None, *"ijkl"]),
}), min_size=2, max_size=5)  # fmt: skip
LOADS = st.lists(st.tuples(ROWS, TIMES), min_size=2, max_size=4)
PUSH = st.tuples(st.just("push"), ROWS, st.sampled_from([0, 1, 700, 4_000]))
READ = st.tuples(st.just("read"), st.integers(0, 1), st.integers(1, 5), st.booleans())
ROUNDS = st.lists(
    st.tuples(PUSH, READ, READ | st.sampled_from([("close",), ("publish", 0), ("publish", 900)])),
    min_size=2,
    max_size=4,
)


def create_source(name: str = "events", **options: Any) -> f.Source:
    schema = {n: t for n, t in engines.SCHEMA.items() if n != "known" or "available_at" in options}
    return f.Source(name, table=f"lake.{name}", event_time="at", schema=schema, **options)


@cache
def create_view(key: str, is_windowed: bool, **options: Any) -> f.FeatureView:
    features = FEATURES if is_windowed else FEATURES | UNWINDOWED
    return f.FeatureView("v", source=create_source(**options), features=features, **ENTITIES[key])


def known_at(rows: list[Row], time: int) -> list[Row]:
    blank = dict.fromkeys(engines.SCHEMA)
    return [{**blank, **row, "at": time + row["at"], "known": time} for row in rows]


@given(LOADS, OPTIONS, st.sampled_from(["known", "at"]), st.booleans(), st.data())
def test_the_kernel_agrees_whichever_features_are_selected(
    loads: Any, options: Any, available_at: str, inclusive: bool, data: st.DataObject
) -> None:
    view = create_view(**options, available_at=available_at)
    rows = [row for load, time in loads for row in known_at(load, CLOCKS_CHANGE + time)]
    times = [CLOCKS_CHANGE + time for time in (-3_000, 0, 4_001)]
    spine = pa.table({"a": ["p"] * 3, AS_OF_COLUMN: pa.array(times, to_arrow("time"))})
    for names in (view.features, [data.draw(st.sampled_from([*view.features]))]):
        plan = ViewPlan.from_view("v", view, view.entity.keys, tuple(names))
        events = events_table(view.source, rows).select(plan.source_columns)
        result = features_as_of(plan, events, spine, inclusive=inclusive)
        for index, time in enumerate(times):
            expected = answer(plan, rows, ["p"] * len(view.entity.keys), time, inclusive)
            for name in names:
                assert same(plain(result.columns[name])[index], expected[name][0]), name
                has_failed = name in result.errors and result.errors[name][index]
                assert has_failed == (expected[name][1] == "error"), name


@pytest.mark.thorough
@given(LOADS, OPTIONS)
def test_refreshes_agree_after_new_rows_and_backfills(loads: Any, options: Any) -> None:
    world = World(Path(), create_view(**options, available_at="known"))
    for index, (rows, time) in enumerate(loads):
        world.load(known_at(rows, world.clock.now() + time))
        world.clock.advance(2_000)
        outcome = world.publish()
        assert outcome.updated_keys is not None or not index or options["event_id"]
    world.check(REQUESTS)


@pytest.mark.thorough
@given(PUSH, ROUNDS, OPTIONS, st.integers(1, 2), st.none() | st.integers(1, 400))
def test_streams_agree_across_partitions_batches_and_crashes(
    history: Any, rounds: Any, options: Any, partitions: int, crash: int | None
) -> None:
    view = create_view(**options, stream="events", partitions=partitions)
    run_script(view, [history, ("publish",), *(step for each in rounds for step in each)], crash)


@pytest.mark.thorough
@given(ROUNDS, st.lists(ROWS, min_size=5, max_size=5), st.booleans())
def test_streams_agree_on_both_sides_of_a_join(rounds: Any, changes: Any, is_inside: bool) -> None:
    shops = f.FeatureView(
        "shops",
        entity=f.Entity("shop", key="s"),
        source=create_source("changes", stream="changes", partitions=2),
        features={"old": f.last(f.previous(X)), "breaks_ties": f.last(f.previous(N))},
    )
    old = f.col("shops__old")
    view = f.FeatureView(
        "v",
        entity=f.Entity("a", key="a"),
        source=create_source(stream="events", partitions=2, joins=[shops]),
        features={
            "old": f.last(old, k=30),
            "all": f.last(f.previous(old if is_inside else X), k=30),
        },
    )
    script = [("push", changes[-1], 1, 0), rounds[0][0], ("publish",)]
    for steps, rows in zip(rounds, changes, strict=False):
        script += [("push", rows, 1, 0), *steps]
    run_script(view, script, None)


def run_script(view: f.FeatureView, script: list[Any], crash: int | None) -> None:
    with (
        tempfile.TemporaryDirectory() as folder,
        closing(World(Path(folder), view, Fuse(crash))) as world,
    ):
        for step in script:
            world.run(*step)
        world.check(REQUESTS)
