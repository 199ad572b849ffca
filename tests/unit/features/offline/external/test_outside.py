"""Tables of other tools give the same features as their rows in the lake."""

from __future__ import annotations

import os
import shutil
import sys
import time
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import adbc_driver_duckdb.dbapi
import duckdb
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest
from deltalake import DeltaTable, write_deltalake

from tests.support.features.outside_tables import (
    KINDS,
    ROWS,
    SCHEMA,
    START,
    payments,
    plan,
    source,
    spine,
    views,
    warehouse,
)
from tondo.features import Delta, Iceberg, Parquet, Query, days, hours
from tondo.features.algebra.view import valid_events
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.external_tables import ExternalLocation
from tondo.features.definitions.serial import to_data
from tondo.features.errors import (
    BadInput,
    Conflict,
    DamagedData,
    DefinitionError,
    NotFound,
    Unavailable,
)
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.ingest import ingest
from tondo.features.offline.join import create_local_join, join_local
from tondo.features.offline.joining import engine as joining
from tondo.features.offline.joining.snapshots import resolve_snapshots, snapshots_as_of
from tondo.features.offline.lake import Condition
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.retrieval.dated_spine import DateRange, write_dated_spine
from tondo.features.offline.statistics import view_statistics
from tondo.features.offline.training_set import build_training_set, rebuild_training_set
from tondo.features.online.loading.full_load import chunks_before_cut
from tondo.features.online.loading.tail_cells import tail_cells
from tondo.features.online.materialize import entity_events
from tondo.features.system.clock import SystemClock
from tondo.features.values.timestamps import to_epoch_micros

NOW, TIME = datetime(2026, 6, 1, tzinfo=UTC), pa.timestamp("us", "UTC")
MIDDLE = to_epoch_micros(START) + days(1)


@pytest.fixture(scope="module")
def rows(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The payments as a file that can be ingested."""
    path = tmp_path_factory.mktemp("rows") / "rows.parquet"
    pq.write_table(payments(), path)
    return path


@pytest.fixture(scope="module", params=KINDS)
def at(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> ExternalLocation:
    """Each kind of table with the same payments."""
    return KINDS[request.param](tmp_path_factory.mktemp(request.param), payments())


def test_nulls_are_counted(at: ExternalLocation) -> None:
    """Statistics and SQL give the same numbers as the rows themselves."""
    table, columns = open_external(source(at), MemoryLake()), {"card": "Card", "paid_at": "paid_at"}
    counts = table.null_counts(table.latest(), [*columns, "known_at"])
    assert counts.rows == ROWS
    assert +counts.nulls == {name: payments()[there].null_count for name, there in columns.items()}


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("most", "more"),
    [(0, {}), (0, {"event_id": "payment"}), (joining.IN_MEMORY_ROWS, {"lateness": days(1)})],
    ids=["staged", "staged by id", "in memory"],
)
def test_joins_give_the_same_values(
    at: ExternalLocation,
    rows: Path,
    tmp_path: Path,
    more: dict[str, Any],
    most: int,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Zones, decimals, nulls, late and repeated rows, renamed columns, empty partitions."""
    monkeypatch.setattr(joining, "IN_MEMORY_ROWS", most)
    lake = IcebergLake(tmp_path / "lake")
    ingest(lake, source(**more), [rows])
    expected, found = tmp_path / "expected.parquet", tmp_path / "found.parquet"
    join_local(plan(*views(source(**more))), lake, spine(), expected)
    join_local(plan(*views(source(at, **more))), lake, spine(), found)
    assert pq.read_table(found).equals(pq.read_table(expected))
    assert pq.read_table(found)["spending__n_3h"].to_pylist().count(0) < len(spine())
    assert [path.name for path in tmp_path.iterdir() if path.name.startswith(".")] == []


@pytest.mark.sampled
def test_the_rest_is_the_same_too(at: ExternalLocation, rows: Path, tmp_path: Path) -> None:
    """Online values, statistics, and rows for every entity of a range of dates."""
    lake, dates = MemoryLake(), tmp_path / "dates.parquet"
    ingest(lake, source(), [rows])
    found = []
    for own in (source(), source(at)):
        view = views(own)[0]
        snapshot = resolve_snapshots(plan(view), lake)[own.table]
        events = valid_events(
            pa.concat_tables(chunks_before_cut(view, lake, snapshot, MIDDLE)), own
        )
        key = [events.column(name)[0].as_py() for name in view.entity.keys]
        mine = entity_events(view, lake, snapshot, MIDDLE, key).num_rows
        assert mine == events.column(view.entity.keys[0]).to_pylist().count(key[0]) > 0
        write_dated_spine(plan(view), lake, DateRange(MIDDLE, MIDDLE + days(1)), dates)
        statistics = view_statistics(plan(view), lake, SystemClock().now()).features
        # The mean of a sample depends on its order in the last digit.
        rounded = [replace(each, mean=each.mean and round(each.mean, 9)) for each in statistics]
        found.append((list(tail_cells(view, events, MIDDLE)), pq.read_table(dates), rounded))
    assert found[0] == found[1]
    assert [len(part) for part in found[0]] == [5, 5, 4]


def grown(at: ExternalLocation, folder: Path) -> None:
    """Adds the payments to a table a second time, as its own tool does."""
    more = payments()
    if isinstance(at, Parquet):
        pq.write_table(more.drop_columns("country"), Path(at.path) / "country=de" / "late.parquet")
    elif isinstance(at, Delta):
        write_deltalake(at.path, more, mode="append")
    elif isinstance(at, Iceberg):
        warehouse(folder).load_table(at.table).append(more)
    else:
        with duckdb.connect(at.database.removeprefix("duckdb://")) as database:
            database.register("more", later(more))
            database.execute("INSERT INTO payments SELECT * FROM more")


def later(rows: pa.Table) -> pa.Table:
    """The rows as they become known a month later."""
    known = pc.add(rows["known_at"], pa.scalar(timedelta(days=30)))
    return rows.set_column(rows.column_names.index("known_at"), "known_at", known)


@pytest.fixture(params=KINDS)
def fresh(request: pytest.FixtureRequest, tmp_path: Path) -> ExternalLocation:
    """A table of each kind that a test may change."""
    return KINDS[request.param](tmp_path, payments())


@pytest.mark.sampled
def test_a_training_set_is_made_again_after_the_table_has_grown(
    fresh: ExternalLocation, tmp_path: Path
) -> None:
    """It records the snapshot, which can also be found by its time."""
    lake, wanted = MemoryLake(), plan(*views(source(fresh)))
    late = spine().set_column(2, "event_time", pa.repeat(pa.scalar(NOW, TIME), 60))
    made = build_training_set(wanted, lake, late, tmp_path / "sets")
    before = SystemClock().now()
    if not isinstance(fresh, Query):
        time.sleep(0.002)  # versions are a millisecond apart
    grown(fresh, tmp_path / "warehouse")
    assert (
        rebuild_training_set(made, tmp_path / "again.parquet", create_local_join(lake)).rows == 60
    )
    assert build_training_set(wanted, lake, late, tmp_path / "sets").digest != made.digest
    if not isinstance(fresh, Query):
        assert snapshots_as_of(wanted, lake, before) == made.snapshots


@pytest.mark.sampled
def test_a_snapshot_that_is_gone_is_named(fresh: ExternalLocation, tmp_path: Path) -> None:
    """Who maintains the table may remove old versions; a query can only show other rows."""
    lake, wanted = MemoryLake(), plan(*views(source(fresh)))
    made = build_training_set(wanted, lake, spine(), tmp_path / "sets")
    grown(fresh, tmp_path / "warehouse")
    lose_the_past(fresh, tmp_path / "warehouse")
    kind, said = (
        (DamagedData, "digest mismatch after rebuilding")
        if isinstance(fresh, Query)
        else (NotFound, str(made.snapshots[str(fresh)]) + "|changed or removed")
    )
    with pytest.raises(kind, match=said):
        rebuild_training_set(made, tmp_path / "again.parquet", create_local_join(lake))


@pytest.mark.parametrize("expired", [0, 1])
def test_a_time_whose_iceberg_snapshot_has_expired_is_refused(tmp_path: Path, expired: int) -> None:
    """Neither an empty table nor the snapshot before it takes its place."""
    at = KINDS["iceberg"](tmp_path, payments())
    for _ in range(2):
        grown(at, tmp_path / "warehouse")
    table, events = (
        warehouse(tmp_path / "warehouse").load_table(at.table),
        open_external(source(at), MemoryLake()),
    )
    history = table.history()
    assert events.as_of((history[0].timestamp_ms - 1) * 1_000) == 0
    table.maintenance.expire_snapshots().by_id(history[expired].snapshot_id).commit()
    with pytest.raises(NotFound, match="no longer has a snapshot"):
        events.as_of(history[expired].timestamp_ms * 1_000)
    for entry in history[expired + 1 :]:
        assert events.as_of(entry.timestamp_ms * 1_000) == entry.snapshot_id


def lose_the_past(at: ExternalLocation, folder: Path) -> None:
    """Removes what only earlier snapshots need."""
    if isinstance(at, Parquet):
        shutil.rmtree(Path(at.path) / "country=fr")
    elif isinstance(at, Delta):
        table = DeltaTable(at.path)
        table.optimize.compact()
        table.vacuum(0, dry_run=False, enforce_retention_duration=False)
    elif isinstance(at, Iceberg):
        table = warehouse(folder).load_table(at.table)
        old = [s.snapshot_id for s in table.snapshots()[:-1]]
        table.maintenance.expire_snapshots().by_ids(old).commit()
    else:
        with duckdb.connect(at.database.removeprefix("duckdb://")) as database:
            database.execute("DELETE FROM payments WHERE country = 'fr'")


def test_a_table_is_stored_with_its_source(at: ExternalLocation) -> None:
    """In the catalog, as data; a source without one is stored as before."""
    assert from_data(to_data(source(at))) == source(at)
    assert "at" not in to_data(source())


@pytest.mark.sampled
@pytest.mark.parametrize("kind", ["parquet", "delta", "iceberg"])
@pytest.mark.parametrize(
    "where",
    [
        Condition("country", "==", "de"),
        Condition("paid_at", "<", to_epoch_micros(START) + hours(6)),
    ],
    ids=lambda where: where.column,
)
def test_what_cannot_match_is_not_read(kind: str, where: Condition, tmp_path: Path) -> None:
    """Files of other countries and other days may be broken: nobody looks at their rows."""
    at = KINDS[kind](tmp_path, payments())
    events = open_external(source(at), MemoryLake())
    latest = events.latest()

    def found() -> list[tuple[Any, ...]]:
        """In an order of their own, because some systems have none."""
        table = events.scan(latest, ["card", "items"], [where])
        return sorted((tuple(row.values()) for row in table.to_pylist()), key=repr)

    expected = found()
    assert 0 < len(expected) < ROWS // 2
    for path in sorted(tmp_path.rglob("*.parquet")):
        if not may_match(path, where):
            spoil(path)
    assert found() == expected
    with pytest.raises((Unavailable, BadInput)):
        events.scan(latest, ["card"])


def may_match(path: Path, where: Condition) -> bool:
    """Whether a file has rows of the country, or of the first day and a half."""
    if where.column == "country":
        return "country=de" in str(path)
    first = pq.ParquetFile(path).read(["paid_at"])["paid_at"]
    return bool(len(first)) and pc.min(first).as_py() < START.replace(tzinfo=None) + timedelta(1.5)


def spoil(path: Path) -> None:
    """Overwrites the first rows of a file, which looks the same from outside."""
    about = path.stat()
    with path.open("r+b") as file:
        file.seek(4)
        file.write(b"\xff" * 64)
    os.utime(path, ns=(about.st_atime_ns, about.st_mtime_ns))


def test_a_missing_or_changed_column_is_found(at: ExternalLocation) -> None:
    """By its name, with the nearest one; by its type, with what the source declares."""
    for schema, kind, said in (
        ({**SCHEMA, "shop": str}, Conflict, "has no column 'shop' .declared by source 'payments'"),
        ({**SCHEMA, "items": str}, BadInput, "has type int32, but the source declares str"),
    ):
        with pytest.raises(kind, match=said):
            open_external(source(at, schema=schema)).check()


def test_a_source_without_a_schema_gets_a_suggestion(at: ExternalLocation) -> None:
    """One that can be pasted, in names that definitions use."""
    with pytest.raises(DefinitionError) as found:
        open_external(source(at, schema=None)).check()
    suggested = found.value.hint.partition("\n")[2]
    types = eval(suggested.removeprefix("schema="), {"datetime": datetime})
    open_external(source(at, schema=types)).check()
    assert types == SCHEMA


def test_names_may_be_in_backticks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """MySQL and BigQuery take what is in double quotes for a text."""
    in_duckdb = KINDS["duckdb"](tmp_path, payments())
    assert isinstance(in_duckdb, Query)
    monkeypatch.setitem(sys.modules, "adbc_driver_mysql.dbapi", BACKTICKED)
    in_mysql = Query(in_duckdb.database.replace("duckdb://", "mysql://"), "payments")
    where = [Condition("country", "==", "de")]
    found = []
    for at in (in_duckdb, in_mysql):
        events = open_external(source(at), MemoryLake())
        found.append(events.scan(events.latest(), [*SCHEMA], where))
    assert found[0].num_rows > 0
    assert found[0] == found[1]


def test_bigquery_gets_options_instead_of_a_url(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    in_duckdb = KINDS["duckdb"](tmp_path, payments())

    def connect(db_kwargs: dict[str, str], **_: Any) -> Any:
        prefix = "adbc.bigquery.sql"
        assert db_kwargs == {f"{prefix}.project_id": "shop", f"{prefix}.dataset_id": "sales"}
        return connected(in_duckdb.database.removeprefix("duckdb://"))

    monkeypatch.setitem(sys.modules, "adbc_driver_bigquery.dbapi", SimpleNamespace(connect=connect))
    events = open_external(source(Query("bigquery://shop/sales", "payments")))
    assert events.latest() == open_external(source(in_duckdb)).latest()


def connected(address: str) -> Any:
    """A connection to DuckDB, which reads statements as MySQL does."""
    connection = adbc_driver_duckdb.dbapi.connect(address.removeprefix("mysql://"))
    open_cursor = connection.cursor

    def cursor() -> Any:
        opened = open_cursor()
        execute = opened.execute
        opened.execute = lambda sql: execute(sql.translate(MYSQL))
        return opened

    connection.cursor = cursor
    return connection


MYSQL = str.maketrans({'"': "'", "`": '"'})
BACKTICKED = SimpleNamespace(connect=connected)
