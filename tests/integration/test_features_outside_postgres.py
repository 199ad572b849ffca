"""A table in PostgreSQL gives the same features as its rows in the lake."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import psycopg
import pyarrow.parquet as pq
import pytest

from tests.servers.postgres import PostgresServer
from tests.support.features.outside_tables import in_postgres, payments, plan, source, spine, views
from tondo.features import Query, Source
from tondo.features.errors import Conflict
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.ingest import ingest
from tondo.features.offline.join import join_table
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.tables.changes import UnknownChanges


def test_a_table_in_postgresql_gives_the_same_values(
    postgres: PostgresServer, tmp_path: Path
) -> None:
    """Numerics, local times and those of a zone come as the server sends them."""
    lake, at = MemoryLake(), in_postgres(postgres.database("payments"), payments())
    pq.write_table(payments(), tmp_path / "rows.parquet")
    ingest(lake, source(), [tmp_path / "rows.parquet"])
    joined = [join_table(plan(*views(own)), lake, spine()) for own in (source(), source(at))]
    assert joined[0].equals(joined[1])


def test_a_transaction_that_commits_late_is_noticed(postgres: PostgresServer) -> None:
    """Its change value is older than one that was already read."""
    url = postgres.database("late_commits")
    at = replace(in_postgres(url, payments()), change_column="loaded_at")
    table = open_external(source(at), MemoryLake())
    insert = "INSERT INTO payments (payment, paid_at, known_at) VALUES (%s, '2026-1-1', '2026-1-1')"
    with psycopg.connect(url, autocommit=True) as fast, psycopg.connect(url) as slow:
        fast.execute("ALTER TABLE payments ADD loaded_at timestamptz DEFAULT now()")
        bookmark = table.bookmark(snapshot := table.latest())
        slow.execute(insert, [1001])
        fast.execute(insert, [1002])
        added = table.changes(snapshot, table.latest(), bookmark, ["payment"]).added()
        assert [row for rows in added for row in rows.to_pylist()] == [{"payment": 1002}]
        bookmark = table.bookmark(snapshot)
        assert not table.has_new_data(snapshot, bookmark)
    assert table.has_new_data(snapshot, bookmark)
    with pytest.raises(UnknownChanges, match="loaded_at"):
        table.changes(snapshot, table.latest(), bookmark, ["payment"])


@pytest.mark.parametrize("column", ["xid", "uuid"])
def test_a_change_column_without_an_order_is_refused_early(
    postgres: PostgresServer, column: str
) -> None:
    """Otherwise every refresh would fail."""
    url = postgres.database(f"change_{column}").replace("postgresql://", "postgres://")
    in_postgres(url, payments())
    sql = "SELECT *, xmin AS xid, gen_random_uuid() AS uuid FROM payments; -- with two more"
    open_external(source(Query(url, sql))).check()
    with pytest.raises(Conflict, match=f"by column '{column}'.*max"):
        open_external(source(Query(url, sql, change_column=column))).check()


def test_a_table_without_times_notices_an_update(postgres: PostgresServer) -> None:
    """Its snapshot id is the server's checksum."""
    at = in_postgres(postgres.database("facts"), payments())
    table = open_external(Source("s", at=at, schema={"payment": int, "items": int}), MemoryLake())
    assert table.scan(snapshot := table.latest(), ["items"]).num_rows == payments().num_rows
    assert not table.has_new_data(snapshot)
    with psycopg.connect(at.database) as database:
        database.execute("UPDATE payments SET items = 9 WHERE payment = 2")
    assert table.has_new_data(snapshot)
