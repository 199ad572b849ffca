"""A join reads only what it needs of an external table, and gets the same result."""

from __future__ import annotations

from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from adbc_driver_manager import dbapi
from deltalake import DeltaTable, write_deltalake
from hypothesis import assume, example, given
from hypothesis import strategies as st

import tondo.features as f
from tests.conftest import Tondo
from tondo.app.client.local import local_store
from tondo.app.installation.compose import open_platform
from tondo.features.batch.join import join_in_memory
from tondo.features.definitions.library import Library, resolve
from tondo.features.durations import DAY
from tondo.features.offline.join import join_local
from tondo.features.offline.memory import MemoryLake
from tondo.features.values.dtypes import to_arrow

TYPES = {"id": "int", "card": "str", "aside": "int", "x": "int", "undo": "bool"}
TYPES |= {"ts": "time", "seen": "time"}
CARD, X, START = f.Entity("card", key="card"), f.col("x"), 20_000 * DAY
FEATURES = {
    "short": f.sum(X).over(f.days(2)),
    "long": f.count().over(f.days(4)),
    "unbounded": f.sum(X),
    "previous": f.sum(X - f.previous(X)).over(f.days(2)),
}
OPTIONS = [
    {"event_id": "id"},
    {"event_id": ("id", "ts")},
    {"event_id": "id", "duplicates_within": f.days(2)},
    {"event_id": "id", "before_image": "undo"},
    {"before_image": "undo"},
    {},
]
SMALL, DAYS = st.integers(0, 2), st.integers(0, 8)
ROW = st.tuples(
    st.integers(0, 5) | st.none(), st.sampled_from("ab"), SMALL, SMALL, st.booleans(), DAYS, DAYS
)
OLDER_COPY = [(1, "b", 0, 1, False, 4, 4), (1, "a", 0, 2, False, 6, 6)]
TIE = [(1, "a", 1, 1, False, 6, 6), (1, "a", 0, 2, False, 6, 6)]


def to_events(rows: list[Any]) -> pa.Table:
    values = ((*row, START + ts * DAY, START + seen * DAY) for *row, ts, seen in rows)
    schema = pa.schema({name: to_arrow(dtype) for name, dtype in TYPES.items()})
    return pa.Table.from_pylist([dict(zip(TYPES, row, strict=True)) for row in values], schema)


def to_spine(days: list[int]) -> pa.Table:
    times = pa.array([START + day * DAY for day in days for _ in "ab"], to_arrow("time"))
    return pa.table({"card": pa.array([*"ab"] * len(days), pa.string()), "event_time": times})


@pytest.mark.thorough
@given(
    st.lists(ROW, max_size=14),
    st.lists(st.integers(4, 9), max_size=2),
    st.sampled_from(OPTIONS),
    st.sampled_from(
        [{}, {"available_at": "seen"}, {"available_at": "seen", "lateness": f.days(1)}]
    ),
    st.sets(st.sampled_from([*FEATURES]), max_size=1),
    st.booleans(),
)
@example(OLDER_COPY, [8], OPTIONS[0], {}, set(), False)
@example(OLDER_COPY, [8], OPTIONS[2], {}, set(), False)
@example(TIE, [8], OPTIONS[0], {}, set(), False)
def test_the_result_is_that_of_all_rows_and_columns(
    rows: list[Any], days: list[int], options: Any, times: Any, names: set[str], inclusive: bool
) -> None:
    assume(not ("before_image" in options and "lateness" in times))  # which is refused
    names = {"short", *names} - ({"previous"} if "before_image" in options else set())
    events, spine = to_events(rows), to_spine(days)
    with TemporaryDirectory() as folder:
        pq.write_table(events, path := f"{folder}/events.parquet", row_group_size=3)
        source = f.Source(
            "s", at=f.Parquet(path), event_time="ts", schema=TYPES, **options, **times
        )
        features = {name: FEATURES[name] for name in sorted(names)}
        view = f.FeatureView("v", entity=CARD, source=source, features=features)
        plan = resolve(Library.from_definitions([view]), "v:*")
        expected = join_in_memory(plan, {"s": events}, spine, "event_time", inclusive).to_pylist()
        report = join_local(plan, MemoryLake(), spine, f"{folder}/out.parquet", inclusive=inclusive)
        assert pq.read_table(report.out).to_pylist() == expected


def daily_events(days: range) -> pa.Table:
    return to_events([(day, "ab"[day % 2], 0, 1, False, day, day) for day in days])


def join_two_days(at: Any, **options: Any) -> list[int]:
    """Joins with all checks. One that cannot read its rows warns, which fails the test."""
    source = f.Source("s", at=at, event_time="ts", schema=TYPES, **options)
    features = {"n": f.sum(X).where(X == 1).over(f.days(2))}
    view = f.FeatureView("v", entity=CARD, source=source, features=features)
    return local_store(open_platform()).join(to_spine([50]), view)["v__n"].to_pylist()


@pytest.mark.thorough
def test_files_outside_the_windows_are_not_opened(tondo: Tondo, tmp_path: Path) -> None:
    table = tmp_path / "events"
    for days in (range(45), range(55, 99)):
        write_deltalake(table, daily_events(days), mode="append")
    for path in DeltaTable(table).file_uris():
        Path(path).write_bytes(b"unreadable")
    write_deltalake(table, daily_events(range(45, 55)), mode="append")
    assert join_two_days(f.Delta(table)) == [1, 1]


@pytest.mark.thorough
@pytest.mark.parametrize("event_id", [None, "id", ("id", "ts")])
def test_a_database_sends_only_the_needed_rows_and_columns(
    tondo: Tondo, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, event_id: Any
) -> None:
    path, queries, execute = tmp_path / "shop.db", list[str](), dbapi.Cursor.execute
    with duckdb.connect(path) as db:
        db.from_arrow(daily_events(range(99))).create("events")
    monkeypatch.setattr(
        dbapi.Cursor, "execute", lambda c, sql: queries.append(sql) or execute(c, sql)
    )
    assert join_two_days(f.Query(f"duckdb://{path}", "events"), event_id=event_id) == [1, 1]
    assert [sql for sql in queries if "aside" in sql or "count(" in sql] == []
    with duckdb.connect(path) as db:
        large_results = [db.sql(sql).columns for sql in queries if len(db.sql(sql)) > 3]
    assert large_results == [["id", "ts"]] * (event_id == "id")
