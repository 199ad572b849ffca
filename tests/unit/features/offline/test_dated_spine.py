"""A dated spine has, at each time, the entities that were known by then."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.features.dated_spine import LEFT, RIGHT, VIEWS, plan
from tondo.features import (
    Entity,
    FeatureService,
    FeatureView,
    Library,
    Source,
    col,
    count,
    last,
    resolve,
)
from tondo.features.definitions.facts import ARRIVAL_COLUMN, EARLIEST_VALID_FROM, VALID_FROM_COLUMN
from tondo.features.definitions.plan import ServicePlan
from tondo.features.errors import BadInput
from tondo.features.offline.lake import Lake, source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.retrieval.dated_spine import DateRange, write_dated_spine


def lake_of(events: dict[str, list[tuple[str | None, int | None, int]]]) -> Lake:
    """The tables of both sources."""
    lake = MemoryLake()
    for source in (LEFT, RIGHT):
        lake.create(source_table_spec(source))
        a, b, at = zip(*events[source.name], strict=True)
        times = pa.array(at, pa.timestamp("us", "UTC"))
        lake.append(source.table, pa.table({"a": pa.array(a, pa.string()), "b": b, "at": times}))
    return lake


def test_each_entity_of_any_source_comes_once_for_each_time(tmp_path: Path) -> None:
    """Composite keys, two sources, roles: as a set comprehension has it; twice the same bytes."""
    random = np.random.default_rng(1)
    events = {
        name: [
            (None if n % 11 == 0 else f"k{n % 7}", int(random.integers(0, 9)), int(t))
            for n, t in enumerate(random.integers(0, 100, 60))
        ]
        for name in ("l", "r")
    }
    lake, dates = lake_of(events), DateRange(20, 70, 30)
    seen = [row for rows in events.values() for row in rows if row[0]]
    wanted = plan(*(view.as_(view.name, key={"a": "who"}) for view in VIEWS))
    first, second = (write_dated_spine(wanted, lake, dates, tmp_path / n, "t")
                     for n in ("1.parquet", "2.parquet"))  # fmt: skip
    found = pq.read_table(first)
    rows = [tuple(row.values()) for row in found.set_column(
        2, "t", found.column("t").cast(pa.int64())).to_pylist()]  # fmt: skip
    assert found.column_names == ["who", "b", "t"]
    assert sorted(rows) == sorted({(a, b, q) for a, b, t in seen for q in (20, 50) if t < q})
    assert first.read_bytes() == second.read_bytes()


def spine_rows(
    wanted: ServicePlan, lake: Lake, dates: DateRange, out: Path, **options: Any
) -> list[Any]:
    """The sorted rows of a dated spine, with times in µs."""
    keys, times = pq.read_table(write_dated_spine(wanted, lake, dates, out, **options)).columns
    return sorted(zip(keys.to_pylist(), times.cast(pa.int64()).to_pylist(), strict=True))


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(24))
def test_rows_equal_a_slow_reference(seed: int, tmp_path: Path) -> None:
    """Late and early arrivals, reused ids, lag and inclusive joins, with and without a step."""
    random = np.random.default_rng(seed)
    has_ids, inclusive, has_step = (bool(seed >> bit & 1) for bit in range(3))
    lateness, lag = (None, 0, 10_000)[seed % 3], int(random.choice([0, 4_000]))
    schema = {"k": int, "id": int, "at": "time", "known": "time"}
    source = Source("e", table="lake.e", event_time="at", available_at="known", schema=schema,
                    event_id="id" if has_ids else None, lateness=lateness)  # fmt: skip
    events = [
        {"k": int(random.integers(40)), "id": int(random.integers(50)), "known": known,
         "at": known - 1_000 * int(random.integers(-10, 25))}
        for known in range(0, 80_000, 1_000)
    ]  # fmt: skip
    lake, layout = MemoryLake(), source_table_spec(source)
    lake.create(layout)
    lake.append(source.table, pa.Table.from_pylist(events[::-1], layout.schema))

    expected, ids = set(), set()
    for event in events:
        is_late = lateness is not None and event["known"] - event["at"] > lateness
        if is_late or (has_ids and event["id"] in ids):
            continue
        ids.add(event["id"])
        for q in range(20_000, 60_000, 5_000) if has_step else [60_000]:
            since = max(event["at"], event["known"] + lag)
            if (since < q or (inclusive and since == q)) and (has_step or event["at"] >= 20_000):
                expected.add((event["k"], q))

    view = FeatureView(
        "v", entity=Entity("k", key="k", type=int), source=source, features={"n": count()}
    )
    wanted = resolve(Library.from_definitions([FeatureService("s", [view], lag=lag)]), "s")
    dates = DateRange(20_000, 60_000, 5_000 if has_step else None)
    rows = spine_rows(wanted, lake, dates, tmp_path / "x.parquet", inclusive=inclusive)
    assert rows == sorted(expected)
    assert rows


def test_an_export_without_times_adds_no_future_entities(tmp_path: Path) -> None:
    """It lists a customer who came later. Only on its own does it decide who has rows."""
    facts = Source("c", table="lake.c", schema={"b": int})
    lake = lake_of({"l": [("x", 1, 5), ("x", 2, 15)], "r": [("x", 1, 5)]})
    lake.create(source_table_spec(facts))
    rows = [{"b": b, VALID_FROM_COLUMN: EARLIEST_VALID_FROM, ARRIVAL_COLUMN: 100} for b in (1, 2)]
    lake.append(facts.table, pa.Table.from_pylist(rows, source_table_spec(facts).schema))
    entity, dates, out = (
        Entity("b", key="b", type=int),
        DateRange(10, 30, 10),
        tmp_path / "x.parquet",
    )
    profile = FeatureView("p", entity=entity, source=facts, features={"x": last(col("b"))})
    orders = FeatureView("o", entity=entity, source=LEFT, features={"n": count()})
    assert spine_rows(plan(profile, orders), lake, dates, out) == [(1, 10), (1, 20), (2, 20)]
    assert len(spine_rows(plan(profile), lake, dates, out)) == 4


def test_features_of_several_entities_need_a_spine(tmp_path: Path) -> None:
    """Not even if the keys of one hold those of the other; nothing is written."""
    single = FeatureView("single", entity=Entity("b", key="b", type=int), source=LEFT,
                         features={"n": count()})  # fmt: skip
    with pytest.raises(BadInput, match="must all belong to one entity, but they require a, b"):
        write_dated_spine(
            plan(VIEWS[0], single), MemoryLake(), DateRange(0, 1), tmp_path / "x.parquet"
        )
    assert not list(tmp_path.glob("*.parquet"))
