"""A table in PostgreSQL gives the same features as its rows in the lake."""

from __future__ import annotations

from pathlib import Path

import pyarrow.parquet as pq

from tests.servers.postgres import PostgresServer
from tests.support.features.outside_tables import in_postgres, payments, plan, source, spine, views
from tondo.features.offline.ingest import ingest
from tondo.features.offline.join import join_table
from tondo.features.offline.memory import MemoryLake


def test_a_table_in_postgresql_gives_the_same_values(
    postgres: PostgresServer, tmp_path: Path
) -> None:
    """Numerics, local times and those of a zone come as the server sends them."""
    lake, at = MemoryLake(), in_postgres(postgres.database("payments"), payments())
    pq.write_table(payments(), tmp_path / "rows.parquet")
    ingest(lake, source(), [tmp_path / "rows.parquet"])
    joined = [join_table(plan(*views(own)), lake, spine()) for own in (source(), source(at))]
    assert joined[0].equals(joined[1])
