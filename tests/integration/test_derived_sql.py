"""Tables derived with SQL: types, validation, kinds of inputs, retention and atomicity."""

from __future__ import annotations

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any

import duckdb
import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest

import tondo.features as f
from tests.support.features.derived_lake import HOUR, LINES, DerivedLake, derived
from tondo.features.definitions.facts import EARLIEST_VALID_FROM
from tondo.features.derived.database import open_database
from tondo.features.derived.planning import refresh_reason
from tondo.features.derived.refresh import infer_schema
from tondo.features.durations import DAY
from tondo.features.offline.events import open_event_table
from tondo.features.offline.lake import Condition
from tondo.features.offline.tables.event_files import EventFile, read_files
from tondo.features.offline.tables.lake_events import with_table_schema
from tondo.features.offline.tables.lake_location import LakeLocation
from tondo.features.offline.tables.maintenance import Retention, RetentionRules, maintain_table

pytestmark = pytest.mark.thorough
ROWS = [(1, DAY, 1), (1, 2 * DAY, 2), (2, 9 * DAY, 3)]


@pytest.fixture
def shop(tmp_path: Path) -> DerivedLake:
    shop = DerivedLake(tmp_path / "ann's k=7 [lake]")
    shop.add(ROWS)
    return shop


@pytest.mark.parametrize("bucket_by", [None, "k"])
def test_types_are_stored_as_ingest_stores_them(shop: DerivedLake, bucket_by: str | None) -> None:
    sql = """SELECT k, t, sum(x) + 9007199254740992 AS big, 1.10 AS "net.price", t::DATE AS day,
        [0.5, 2]::FLOAT[2] AS vector, 'é' AS text, MAP {'a': 1} AS counts, 'nan'::DOUBLE AS nan
        FROM lines GROUP BY k, t"""
    source = derived(sql, times="UTC", bucket_by=bucket_by)
    for rows in ([], [(1, 3 * DAY, 5)]):
        shop.add(rows)
        shop.derive(source)
    typed_source = with_table_schema(source, shop.lake)
    assert typed_source.columns == infer_schema(shop.lake, source)
    files = shop.lake.files("lake.out")
    expected = (2**53 + 1, 1.1, DAY, [0.5, 2.0], "é", [("a", 1)])
    assert shop.rows("big net.price day vector text counts")[0] == expected
    assert len(shop.lake.scan("lake.out", where=[Condition("k", "==", 1)])) == 3
    assert shop.lake.compact("lake.out").files
    all_files = [EventFile(file.path, file.rows) for file in files + shop.lake.files("lake.out")]
    assert len(read_files(all_files, typed_source, list(typed_source.columns))) == 8
    shop.derive(derived('SELECT t, "net.price" AS x FROM out', source, name="next"))
    assert shop.rows("x", "lake.next") == [(1.1,)] * 4


@pytest.mark.parametrize(
    ("columns", "options", "message"),
    [
        ("t::DATE AS t", {}, 'times="UTC"'),
        ("t, t - t AS gap", {}, "unsupported type INTERVAL"),
        ("t, x, x", {}, "returned twice"),
        ("k", {}, "no column 't'"),
        ("t, y", {}, '"y" (was )?not found'),
        ("x, if(x = 2, NULL, t) AS t", {}, r"t is null \(x='2'"),
        ("'-infinity'::TIMESTAMPTZ AS t", {}, "out of range"),
        ("t, x::HUGEINT << 70 AS x", {}, "out of range"),
        ("k, t, x / 2 AS x", {"schema": LINES.schema}, "0.5 is not int"),
        ("*", {"event_id": "k"}, "several rows with k='1'"),
        ("*", {"expect": f.Expect(unique="k")}, "several rows with k='1'"),
    ],
)
def test_invalid_results_leave_nothing(
    shop: DerivedLake, columns: str, options: dict[str, Any], message: str
) -> None:
    with pytest.raises(f.FeatureError, match=message):
        shop.derive(derived(f"SELECT {columns} FROM lines", **options))
    assert (shop.lake.tables(), shop.files_on_disk()) == (["lake.lines"], set())


def test_ids_are_unique_across_runs(shop: DerivedLake) -> None:
    source = derived("FROM lines", lookback=0, event_id="x")
    shop.derive(source)
    shop.add([(5, 50 * DAY, 1)])
    with pytest.raises(f.BadInput, match="lookback= may be too short"):
        shop.derive(source)


def test_violations_become_dead_letters_once(shop: DerivedLake) -> None:
    source = derived("FROM lines", expect={"small": f.col("x") < 3})
    for _ in range(2):
        assert shop.derive(source, full=True).unexpected_rows == 1
    assert (shop.rows(), shop.rows(table="lake.out_dead_letters")) == (ROWS[:2], ROWS[2:])


def test_a_missing_or_outdated_table_cannot_be_read(shop: DerivedLake) -> None:
    old, new = derived("FROM lines"), derived("SELECT t, [x] AS y FROM lines WHERE x = 7")
    with pytest.raises(f.NotFound, match="tondo features derive out"):
        open_event_table(old, shop.lake).latest()
    shop.derive(old)
    with pytest.raises(f.Conflict, match="different definition"):
        open_event_table(new, shop.lake).latest()
    shop.clock.advance(DAY)
    assert shop.derive(new).rows == 0
    assert list(with_table_schema(new, shop.lake).columns) == ["t", "y"]
    with pytest.raises(f.Conflict, match="at the requested time"):
        open_event_table(new, shop.lake).as_of(100 * DAY)
    shop.add([(1, DAY, 7)])
    shop.derive(new)
    assert shop.rows("y") == [([7],)]


def test_future_rows_are_added_when_they_become_available(shop: DerivedLake) -> None:
    sql = "SELECT *, t + INTERVAL 95 DAY AS known FROM lines"
    source = derived(sql, lookback=0, available_at="known")
    assert shop.derive(source).pending_rows == 1
    assert refresh_reason(shop.lake, source, 104 * DAY - 1) is None
    shop.clock.set(104 * DAY)
    assert (shop.derive(source).days, shop.rows()) == (1, ROWS)


def test_expired_inputs_leave_the_history_as_it_is(shop: DerivedLake) -> None:
    sql = """SELECT k, t, sum(x) OVER (ORDER BY t RANGE INTERVAL 1 DAY PRECEDING) AS x FROM lines"""
    source = derived(sql, lookback=DAY)
    shop.derive(source)
    rules = RetentionRules(Retention(DAY, DAY), DAY, "t", 98 * DAY)
    assert maintain_table(shop.lake, "lake.lines", rules, (), 100 * DAY, print).rows == 1
    assert shop.derive(source).mode == "unchanged"
    assert "before 1970-01-04" in str(shop.derive(source, full=True).remarks[0])
    assert shop.rows("x") == [(1,), (3,), (3,)]
    for changed_source in (derived("FROM lines", lookback=DAY), derived(sql)):
        with pytest.raises(f.Conflict, match="have expired"):
            shop.derive(changed_source, full=True)
    assert shop.derive(derived("FROM lines", lookback=DAY, keep=f.days(95))).rows == 1


def test_files_of_other_days_are_not_read(shop: DerivedLake) -> None:
    source = derived("FROM lines", replace(LINES, event_id="x"), lookback=HOUR)
    shop.derive(source)
    for file in (*shop.lake.files("lake.lines"), *shop.lake.files("lake.out")):
        Path(file.path).unlink()
    shop.add([(1, 50 * DAY, 9)])
    assert shop.derive(source).added_rows == 1


def test_streamed_and_timeless_inputs_show_their_time_columns(shop: DerivedLake) -> None:
    clicks = replace(LINES, name="clicks", table="lake.clicks", stream="clicks", available_at="")
    users = f.Source("users", table="lake.users", schema={"k": int, "tier": str})
    shop.add([(1, DAY, 0, DAY + 5), (1, 9 * DAY, 0, 9 * DAY)], clicks)
    shop.add([(1, "old", EARLIEST_VALID_FROM, 0)], users)
    sql = """SELECT *, __appended_at AS known FROM clicks
        ASOF JOIN (SELECT *, __held_since AS t FROM users) USING (k, t)"""
    users_with_new_column = users.with_schema({**users.columns, "city": "str"})
    source = derived(sql, clicks, users_with_new_column, lookback=0, available_at="known")
    shop.derive(source)
    shop.add([(1, "new", 5 * DAY, 0)], users)
    shop.derive(source)
    assert shop.rows("known tier city") == [(DAY + 5, "old", None), (9 * DAY, "new", None)]


def test_changed_days_of_an_external_table_are_found(shop: DerivedLake, tmp_path: Path) -> None:
    rows, path = shop.lake.scan("lake.lines"), tmp_path / "lines.parquet"
    pq.write_table(rows.slice(0, 2), path)
    source = derived("FROM lines", replace(LINES, table="", at=f.Parquet(str(path))), lookback=0)
    shop.derive(source)
    assert shop.derive(source).mode == "unchanged"
    pq.write_table(rows.slice(1), path)
    assert (shop.derive(source).days, shop.rows()) == (2, ROWS[1:])


def test_an_erasure_during_a_run_stops_the_commit(shop: DerivedLake) -> None:
    def erase(*arguments: Any) -> None:
        shop.lake.erase("lake.lines", ["k"], lambda rows: pc.equal(rows["k"], 1))

    with pytest.raises(f.Conflict, match="erased"):
        shop.derive(derived("FROM lines"), before_commit=erase)
    assert not shop.files_on_disk()


def test_killed_and_concurrent_runs_commit_once(shop: DerivedLake) -> None:
    root = Path(__file__).parents[2]
    program = f"""
import os
from tests.support.features.derived_lake import DerivedLake, derived
shop = DerivedLake({str(shop.lake.root)!r})
shop.derive(derived("FROM lines"), before_commit=lambda *arguments: os._exit(9))"""
    assert subprocess.run([sys.executable, "-c", program], cwd=root, check=False).returncode == 9
    assert shop.files_on_disk()
    with ThreadPoolExecutor(2) as pool:
        modes = {report.mode for report in pool.map(shop.derive, [derived("FROM lines")] * 2)}
    assert (modes, shop.rows()) == ({"full", "unchanged"}, ROWS)
    assert shop.files_on_disk() == {file.path for file in shop.lake.files("lake.out")}


def test_a_slow_query_is_stopped(shop: DerivedLake) -> None:
    sql = "SELECT t, sum(sin(range + x)) AS x FROM lines, range(1000000000000) GROUP BY t"
    select = f.Select(sql, inputs=[LINES], time_limit=f.seconds(2))
    with pytest.raises(f.BadInput, match="within 2 s"):
        shop.derive(replace(derived(sql), derived=select))


def test_a_query_spills_beyond_its_memory(shop: DerivedLake) -> None:
    sql = """SELECT max(t) AS t, count(*) AS x
        FROM (SELECT DISTINCT t, hash(range) FROM lines, range(3e6::INT))"""
    shop.derive(replace(derived(sql), derived=f.Select(sql, inputs=[LINES], memory=150e6)))
    assert shop.rows("x") == [(9_000_000,)]


def test_connections_cannot_read_other_files(shop: DerivedLake) -> None:
    (file,) = shop.lake.files("lake.lines")
    with open_database({}) as db, pytest.raises(duckdb.PermissionException):
        db.read_parquet(file.path)


def test_the_lake_may_be_in_object_storage(
    storage: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in storage.environment.items():
        monkeypatch.setenv(name, value)
    shop = DerivedLake(LakeLocation(tmp_path, f"{storage.bucket('derived')}/lake"))
    source = derived("FROM lines", replace(LINES, event_id="k"), lookback=0)
    for rows in (ROWS, [(1, 0, 0)]):
        shop.add(rows)
        shop.derive(source)
    assert shop.rows() == [(1, 0, 0), ROWS[2]]
