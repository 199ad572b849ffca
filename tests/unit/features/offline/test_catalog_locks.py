"""An idle lake holds no lock on its SQLite catalog."""

import sqlite3
from contextlib import closing

import pyarrow as pa
import pytest
from sqlalchemy import Engine, event

from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import TableSpec
from tondo.features.offline.tables.lake_location import CATALOG_FILE

ROWS = pa.table({"n": [1, 2]})
OPERATIONS = {
    "open": lambda lake: IcebergLake(lake.root),
    "create": lambda lake: lake.create(TableSpec("lake.new.table", ROWS.schema)),
    "append": lambda lake: lake.append("lake.a", ROWS),
    "scan": lambda lake: lake.scan("lake.a"),
    "tables": IcebergLake.tables,
    "versions": IcebergLake.versions,
}


@pytest.fixture
def retained_cursors():
    """Keeps every cursor alive, as a traceback or a reference cycle can."""
    cursors = []

    def retain(connection, cursor, *details):
        cursors.append(cursor)

    event.listen(Engine, "after_cursor_execute", retain)
    yield cursors
    event.remove(Engine, "after_cursor_execute", retain)


@pytest.mark.parametrize("operation", OPERATIONS)
def test_locks_are_released_without_garbage_collection(tmp_path, retained_cursors, operation):
    lake = IcebergLake(tmp_path)
    for name in ("lake.a", "lake.b", "lake.team.c"):
        lake.create(TableSpec(name, ROWS.schema))
    OPERATIONS[operation](lake)
    assert retained_cursors
    with closing(sqlite3.connect(tmp_path / CATALOG_FILE, timeout=0)) as writer:
        writer.execute("BEGIN EXCLUSIVE")
