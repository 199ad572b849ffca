"""Each store has the same tables, columns and indexes in SQLite and PostgreSQL."""

from __future__ import annotations

from contextlib import closing
from typing import Any

import pytest

from tests.conftest import MakeDatabase
from tests.support.databases import NO_TABLES
from tondo.app.catalog.store import Catalog
from tondo.features.testing import ManualClock
from tondo.training.gallery.database import DialectSql
from tondo.training.gallery.sql import SqlGallery

pytestmark = pytest.mark.thorough

SUPPORT_TABLES = {"about", "sqlite_sequence"}

COLUMNS = DialectSql(
    sqlite="""
    SELECT t.name, c.cid + 1, c.name, c."notnull" OR c.pk,
        CASE c.type WHEN 'INTEGER' THEN 'bigint' WHEN 'BLOB' THEN 'bytea'
            WHEN 'TEXT' THEN 'text C' WHEN '' THEN 'text C' ELSE c.type END
    FROM sqlite_master t, pragma_table_info(t.name) c WHERE t.type = 'table'""",
    postgres="""
    SELECT table_name, ordinal_position, column_name, is_nullable = 'NO',
        concat_ws(' ', data_type, collation_name)
    FROM information_schema.columns WHERE table_schema = current_schema()""",
)
"""Table, position, name, whether it is required, and the PostgreSQL type and collation."""

# SQLite lists no index for an INTEGER PRIMARY KEY, so primary keys are read from the columns.
INDEXES = DialectSql(
    sqlite="""
    SELECT t.name, iif(i.origin = 'u', 'u', i.name), i."unique", i.partial, c.seqno + 1, c.name
    FROM sqlite_master t, pragma_index_list(t.name) i, pragma_index_info(i.name) c
    WHERE t.type = 'table' AND i.origin != 'pk'
    UNION ALL SELECT t.name, 'p', true, false, c.pk, c.name
    FROM sqlite_master t, pragma_table_info(t.name) c WHERE t.type = 'table' AND c.pk""",
    postgres="""
    SELECT t.relname, coalesce(c.contype::text, i.indexrelid::regclass::text), i.indisunique,
        i.indpred IS NOT NULL, a.attnum, a.attname
    FROM pg_index i JOIN pg_class t ON t.oid = i.indrelid
    JOIN pg_attribute a ON a.attrelid = i.indexrelid
    LEFT JOIN pg_constraint c ON c.conindid = i.indexrelid
    WHERE t.relnamespace = current_schema()::regnamespace""",
)
"""Table, index name or constraint type, unique, partial, and each column's position and name."""


@pytest.mark.parametrize("query", [COLUMNS, INDEXES], ids=["columns", "indexes"])
@pytest.mark.parametrize("store", [Catalog, SqlGallery])
def test_both_databases_have_the_same_schema(
    make_database: MakeDatabase, store: type[Catalog | SqlGallery], query: DialectSql
) -> None:
    """A change to one schema must also be made to the other."""

    def describe(kind: str) -> list[Any]:
        database = make_database(kind)
        with store(database, ManualClock()), closing(database.reader(NO_TABLES)) as db:
            rows = db.execute(query[db.dialect])
            return sorted(row for row in rows if row[0] not in SUPPORT_TABLES)

    sqlite = describe("sqlite")
    assert sqlite
    assert describe("postgres") == sqlite
