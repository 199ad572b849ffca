"""Joins, streams and materialization agree with an oracle that calls plain Python functions."""

from __future__ import annotations

import math
import tempfile
from collections.abc import Iterator
from contextlib import closing
from datetime import datetime, timedelta
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

import tondo.features as f
from tests.support.features import oracle
from tests.support.features.function_streams import USER, Streams, plan_of
from tests.support.features.history import plain, same
from tests.support.features.oracle_python import PLAIN_FUNCTIONS
from tondo.features.batch.view_test import events_table
from tondo.features.offline.join import join_local
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.user_code.process_cache import current_cache

pytestmark = pytest.mark.thorough


class Word(NamedTuple):
    size: int
    initial: str | None


def inverse(x: float) -> float | None:
    return None if x == 2 else 1 / x


def square(n: int | None) -> int:
    return -1 if n is None else n * n


def is_big(x: float, flag: bool | None) -> bool | None:
    return None if flag is None else (round(x) > 1) == flag


def parse(s: str) -> Word | None:
    if s == "bad":
        raise ValueError(s)
    return None if s == "none" else Word(len(s), s[:1].upper() or None)


def shift(at: datetime, n: int) -> datetime:
    return at + timedelta(days=n)


def embed(s: str, vector: list[float]) -> list[float]:
    return [float(len(s)), vector[0], *vector]


def inverses(x: np.ndarray) -> Any:  # type: ignore[type-arg]
    return [inverse(each) for each in x.tolist()]


def squares(n: list[int | None]) -> list[int]:
    return [*map(square, n)]


def are_big(x: list[float], flag: list[bool | None]) -> list[bool | None]:
    return [*map(is_big, x, flag)]


def parse_all(s: list[str]) -> list[Word | None]:
    return [*map(parse, s)]


def shift_all(at: list[datetime], n: pd.Series) -> list[datetime]:  # type: ignore[type-arg]
    return [*map(shift, at, n.tolist())]


def embed_all(s: pa.Array, vector: pa.Array) -> Any:
    return pa.array([*map(embed, s.to_pylist(), vector.to_pylist())])


BATCH_FORMS: dict[Any, tuple[Any, dict[str, Any]]] = {
    inverse: (inverses, {"returns": float}),
    square: (squares, {}),
    is_big: (are_big, {}),
    parse: (parse_all, {}),
    shift: (shift_all, {}),
    embed: (embed_all, {"returns": list[float]}),
}
SCHEMA = {"id": int, "k": str, "x": float, "n": int, "flag": bool, "s": str,
          "vector": list[float], "at": "time", "known": "time"}  # fmt: skip
MS = f.milliseconds(1)


@pytest.fixture(autouse=True, scope="module")
def _plain_functions() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        for row_form, (batch_form, _) in BATCH_FORMS.items():
            patch.setitem(PLAIN_FUNCTIONS, row_form.__name__, row_form)
            patch.setitem(PLAIN_FUNCTIONS, batch_form.__name__, row_form)
        yield
    current_cache().close()


@cache
def views(is_batch: bool, partitions: int, has_window: bool) -> list[f.FeatureView]:
    """Functions in values, conditions, groups, keys, derived features, previous() and joins."""
    inverse, square, is_big, parse, shift, embed = list[Any](
        f.function(batch=True, **options)(batch_form) if is_batch else f.function(row_form)
        for row_form, (batch_form, options) in BATCH_FORMS.items()
    )

    def source(name: str, **options: Any) -> f.Source:
        return f.Source(name, table=f"lake.{name}", stream=name, event_time="at", schema=SCHEMA,
                        available_at="known", event_id="id", lateness=20 * MS,
                        partitions=partitions, duplicates_within=9 * MS if has_window else None,
                        **options)  # fmt: skip

    clicks, (x, n, s) = source("clicks"), map(f.col, "xns")
    word, big, vector = parse(s), is_big(x, f.col("flag")), embed(s, f.col("vector"))
    values = f.FeatureView("values", entity=USER, source=clicks, features={
        "mean": f.mean(inverse(x)).over(12 * MS), "sum": f.sum(square(n)),
        "guarded": f.max(inverse(x)).where(x != 0), "share": f.mean(big).over(24 * MS),
        "earlier": f.sum(word["size"]).over(12 * MS, ending=3 * MS),
        "big": f.count().where(big).over(12 * MS), "nested": f.last(square(word["size"]), k=2),
        "by_initial": f.sum(word["size"]).by(word["initial"]), "by_big": f.count(x).by(big),
        "due": f.max(shift(f.col("at"), n)).over(12 * MS), "first": f.first(vector),
        "newest": f.last(vector).over(f.events(1)),
        "two": f.sum(square(n)).where(big).by(word["initial"]).over(f.events(2)),
        "derived": inverse(f.ref("mean")), "of_null": square(f.last(n).over(12 * MS)),
        "field": parse(f.last(s))["initial"],
    })  # fmt: skip
    steps = f.FeatureView("steps", entity=USER, source=clicks, features={
        "growth": f.sum(word["size"] - f.previous(word["size"])),
        "before": f.last(square(f.previous(n))).where(f.previous(big)).over(f.events(2)),
    })  # fmt: skip
    keyed = f.FeatureView("keyed", entity=USER, source=clicks, key={"k": word["initial"]},
                          features={"events": f.count()})  # fmt: skip
    joined = f.FeatureView("joined", entity=USER, source=source("buys", joins=[values]), features={
        "sums": f.sum(square(f.col("values__sum"))), "fields": f.histogram(f.col("values__field")),
    })  # fmt: skip
    return [values, steps, keyed, joined]


EVENT = st.fixed_dictionaries({
    "id": st.none() | st.integers(0, 5),
    "k": st.sampled_from(["A", "A", "A", "B", "B", None]),
    "x": st.sampled_from([1.0, 2.0, 4.0, -0.3] * 3 + [None, None, 0.0, math.nan, math.inf]),
    "n": st.sampled_from([0, 3, -7, None] * 4 + [2**40]),
    "flag": st.sampled_from([True, False, None]),
    "s": st.sampled_from(["a", "aé", "b\0b", "", "none", None] * 3 + ["bad"]),
    "vector": st.sampled_from([[0.1], [math.nan, 2.0], None] * 3 + [[]]),
    "at": st.sampled_from([0, 0, 0, -1_000, -5_000, -15_000, -25_000, 4_000]),
})  # fmt: skip
ROUND = st.tuples(
    st.lists(
        st.tuples(st.sampled_from(["clicks", "clicks", "buys"]), EVENT), min_size=2, max_size=8
    ),
    st.sampled_from(["stream", "restart", "expire", "materialize", "materialize earlier"]),
)


@pytest.mark.parametrize("is_batch", [False, True])
# Each example runs several processors, so shrinking one would take many minutes.
@settings(max_examples=12, deadline=None, phases=[Phase.reuse, Phase.generate])
@given(st.integers(1, 2), st.booleans(), st.lists(ROUND, min_size=2, max_size=4))
def test_all_engines_agree_with_the_plain_functions(
    is_batch: bool, partitions: int, has_window: bool, rounds: list[Any]
) -> None:
    all_views = views(is_batch, partitions, has_window)
    rows: dict[str, list[Any]] = {"clicks": [], "buys": []}
    with (
        tempfile.TemporaryDirectory() as folder,
        closing(Streams(Path(folder), *all_views)) as streams,
    ):
        for view in all_views:
            streams.materialize(view)
        for events, action in rounds:
            for source, event in events:
                now = streams.clock.now()
                rows[source].append(event | {"at": now + event["at"], "known": now})
                streams.logs[source].append((event["id"] or 0) % partitions, rows[source][-1:])
                streams.clock.advance(MS)
            act(streams, action)
            streams.process()
            assert not streams.lags()
            for view in all_views:
                assert_engines_agree(streams, view, rows)


def act(streams: Streams, action: str) -> None:
    """Interrupts the heads while they are still behind."""
    streams.process(wait=False)
    if action in ("restart", "expire"):
        streams.close()
        for log in streams.logs.values() if action == "expire" else ():
            log.expire()
        streams.restart()
    for view in streams.views if action.startswith("materialize") else ():
        streams.materialize(view, back=5_000 * action.endswith("earlier"))


def assert_engines_agree(streams: Streams, view: f.FeatureView, rows: dict[str, list[Any]]) -> None:
    plan, now, keys = plan_of(view), streams.clock.now(), ["A", "B"]
    spine = pa.table({"k": keys, "q": pa.array([now, now], pa.timestamp("us", "UTC"))})
    lake, path = MemoryLake(), streams.folder / "joined.parquet"
    for name, source in streams.sources.items():  # unlike the stream's lake, it has every row
        lake.create(source_table_spec(source))
        lake.append(source.table, events_table(streams.sources["clicks"], rows[name]))
    join_local(plan, lake, spine, path, time_column="q")
    joined, events = pq.read_table(path), oracle.rows_of(view.source, rows)
    for row, key in enumerate(keys):
        expected, served = oracle.answer(plan.views[0], events, [key], now), streams.read(view, key)
        for output, value, state in zip(plan.outputs, served.values, served.states, strict=True):
            expected_value, expected_state = expected[output.feature]
            assert same(plain(joined[output.column])[row], expected_value), output.column
            assert same(value, expected_value), output.column
            # An entity with only future events is already known online.
            assert state == expected_state or (state, expected_state) == ("empty", "absent")
