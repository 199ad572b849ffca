"""Thirty thousand events: the oracle, the batch kernel, the stream and a request agree."""

from __future__ import annotations

from itertools import groupby
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

from tests.support.features.history import plain, same
from tests.support.features.memory_log import MemoryLog
from tests.support.features.oracle import answer
from tondo.features import (
    Entity,
    FeatureService,
    FeatureView,
    Source,
    approx_distinct,
    approx_quantiles,
    col,
    count,
    distinct,
    first,
    histogram,
    hours,
    last,
    mean,
    minutes,
    stddev,
    top_k,
    variance,
)
from tondo.features import max as greatest
from tondo.features import min as least
from tondo.features import sum as total
from tondo.features.algebra.state import EntityState
from tondo.features.algebra.view import ViewAlgebra
from tondo.features.batch.kernel import AS_OF_COLUMN, features_as_of
from tondo.features.batch.tile_updates import tile_updates
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.library import Library, resolve
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.materialize import materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.online.reader import FeatureReader
from tondo.features.online.view_ids import view_id
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.processor import StreamProcessor
from tondo.features.testing import ManualClock
from tondo.features.values.dtypes import to_arrow
from tondo.features.values.keys import key_bytes

EVENTS, ENTITIES, QUESTIONS, TURNS, CUT, SAMPLED = 10_000, 150, 300, 10, 7, 5
START, SECOND = 1_700_000_000_000_000, 1_000_000
WINDOWS = {"10m": minutes(10), "1h": hours(1), "5h": hours(5), "1d": hours(24)}
SOURCE = Source("src", table="lake.src", stream="src", event_time="at", available_at="known",
                event_id="id", lateness=hours(4),
                schema={"id": str, "k": str, "x": float, "n": int, "s": str, "at": "time",
                        "known": "time"})  # fmt: skip
X, N, S = col("x"), col("n"), col("s")
KINDS = {
    "count": count(), "count_x": count(X), "sum": total(X), "sum_n": total(N), "mean": mean(X),
    "min": least(X), "max": greatest(N), "variance": variance(X), "stddev": stddev(N),
    "first": first(X), "last": last(S), "last_3": last(N, k=3), "distinct": distinct(N),
    "about": approx_distinct(X), "quantiles": approx_quantiles(X, [0.5, 0.9]),
    "top": top_k(X, k=2), "histogram": histogram(S),
}  # fmt: skip
VIEW = FeatureView("v", entity=Entity("k", key="k"), source=SOURCE, features={
    f"{kind}_{window}": aggregation.over(length)
    for kind, aggregation in KINDS.items() for window, length in WINDOWS.items()
})  # fmt: skip
PLAN = resolve(Library.from_definitions([FeatureService("all", [VIEW])]), "all")


def entities(luck: np.random.Generator, number: int) -> list[str]:
    """Keys, some of them forty times as often as the mean."""
    return [f"k{key}" for key in (luck.random(number) ** 2 * ENTITIES).astype(int)]


def made(luck: np.random.Generator, now: int, start: int, number: int) -> list[dict[str, Any]]:
    """Events up to five hours old in any order: nulls, NaN, every fifth sent once more."""
    keys = entities(luck, number)
    age = luck.exponential(3_600, number).clip(0, 18_000) * SECOND
    values = luck.normal(0, 1e6, number).round(luck.integers(0, 9))
    kinds = luck.integers(0, 50, number)
    rows = [
        {"id": f"i{start + i}", "k": key, "x": None if kind == 0 else float(x),
         "n": None if kind == 1 else int(kind), "s": None if kind == 2 else f"s{kind % 7}",
         "at": now - int(back)}
        for i, (key, back, x, kind) in enumerate(zip(keys, age, values, kinds, strict=True))
    ]  # fmt: skip
    for i in range(4, number, 5):
        rows[i] = rows[i - 1 - int(luck.integers(0, 3))]
    return rows


@pytest.mark.thorough
@pytest.mark.timeout(900)
def test_four_engines_agree_on_many_events(tmp_path: Path) -> None:
    """Every aggregation over four windows: values to the last bit, partials byte by byte."""
    luck, clock = np.random.default_rng(7), ManualClock(START)
    log, lake, store = MemoryLog(1, clock), MemoryLake(), MemoryStore()
    asked: list[tuple[str, int, Any]] = []
    with Checkpoint(tmp_path) as checkpoint:
        processor = StreamProcessor(SOURCE, [VIEW], 0, log=log, checkpoint=checkpoint,
                                    store=store, lake=lake)  # fmt: skip
        lake.create(source_table_spec(SOURCE))
        reader = FeatureReader(PLAN, store, cache_us=0, clock=clock)
        for turn in range(TURNS):
            if turn == CUT:
                processor.land()
                materialize(VIEW, lake, store, clock.now(), now=clock.now(),
                            start_heads=processor.start_head)  # fmt: skip
            clock.advance(hours(5))
            rows = made(luck, clock.now(), turn * EVENTS, EVENTS // TURNS)
            processor.catch_up(log.append(0, rows), 0)
            if turn >= CUT:
                asked += questions(luck, reader, clock)
        processor.land()
        assert processor.stats()["duplicates"] >= EVENTS // 6
        assert processor.stats()["late"] > 0
    events = lake.scan(SOURCE.table)
    assert len(asked) >= QUESTIONS
    check_values(events, asked)
    check_partials(events, store)


def questions(luck: np.random.Generator, reader: FeatureReader, clock: ManualClock) -> list[Any]:
    """What a request is answered at some moments from now on, before anything else comes."""
    found = []
    for key in entities(luck, QUESTIONS // (TURNS - CUT) + 1):
        clock.advance(SECOND)
        (served,) = reader.read([{"k": key}], [clock.now()])
        found.append((key, clock.now(), served.values))
    return found


def check_values(events: pa.Table, asked: list[tuple[str, int, Any]]) -> None:
    """The kernel says what every request was answered, and the oracle what every fifth was."""
    (view,) = PLAN.views
    spine = pa.table(
        {
            "k": [key for key, _, _ in asked],
            AS_OF_COLUMN: pa.array([q for _, q, _ in asked], to_arrow("time")),
        }
    )
    kernel = features_as_of(view, events, spine)
    columns = {name: plain(column) for name, column in kernel.columns.items()}
    history = by_key(events)
    for i, (key, q, values) in enumerate(asked):
        expected = {} if i % SAMPLED else answer(view, history.get(key, []), (key,), q)
        for output, value in zip(PLAN.outputs, values, strict=True):
            name = output.ref.partition(":")[2]
            assert same(columns[name][i], value), (name, key, q)
            wanted = expected.get(name, (value, ""))[0]
            assert near(value, wanted) if "quantiles" in name else same(value, wanted), (name, key)


def near(found: list[float] | None, exact: list[float] | None) -> bool:
    """Within one percent, as quantiles are."""
    if found is None or exact is None:
        return found is exact
    return all(abs(a - b) <= 0.01 * abs(b) for a, b in zip(found, exact, strict=True))


def by_key(events: pa.Table) -> dict[str, list[dict[str, Any]]]:
    """Events as the oracle reads them, by entity: it is spared those of others."""
    columns = {name: plain(events.column(name)) for name in SOURCE.columns}
    rows = [dict(zip(columns, row, strict=True)) for row in zip(*columns.values(), strict=True)]
    return {key: list(mine) for key, mine in groupby(sorted(rows, key=_key), _key)}


def _key(row: dict[str, Any]) -> str:
    return str(row["k"])


def check_partials(events: pa.Table, store: MemoryStore) -> None:
    """A head has the bytes that batch makes of the same events, in whatever order."""
    (version,) = store.versions(view_id(VIEW))
    algebra, looked_at = ViewAlgebra(VIEW), 0
    for key, rows in by_key(events).items():
        mine = [row for row in rows if row["known"] >= version.cut]
        (found,) = store.read([(version.view, key_bytes([key]) or b"")], 1 << 60)
        if not mine or len(mine) > 50:
            continue
        until = max(row["known"] for row in mine) + 1
        mine.sort(key=lambda row: row["id"])
        state = EntityState(algebra.slots)
        tile_updates(algebra, events_table(SOURCE, mine)).apply_to({key_bytes([key]) or b"": state})
        state.settle(until)
        assert found.heads[0] == state.pack_head(), key
        looked_at += 1
    assert looked_at > 100
