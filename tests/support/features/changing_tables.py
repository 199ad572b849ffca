"""External tables that tests change through each format's own library.

Rows are Arrow tables. ``column`` and ``value`` select rows by a string column.
"""

import itertools
import os
import uuid

import duckdb
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from deltalake import DeltaTable, write_deltalake
from pyarrow import orc
from pyiceberg.expressions import EqualTo

from tests.support.features.outside_tables import warehouse
from tondo.features import Delta, Iceberg, Orc, Parquet, Query


class ChangingTable:
    """``at`` is the table's location. Subclasses add ``append``, ``delete`` and ``compact``."""

    def overwrite(self, column, value, rows):
        self.delete(column, value)
        self.append(rows)

    def merge(self, column, rows):
        """Updates or inserts rows by a unique column."""
        for value in rows[column].to_pylist():
            self.delete(column, value)
        self.append(rows)

    def expire(self):
        """Removes all snapshots but the current one."""


class ChangingIceberg(ChangingTable):
    def __init__(self, folder, schema):
        catalog = warehouse(folder)
        catalog.create_namespace_if_not_exists("shop")
        self.table = catalog.create_table("shop.events", schema)
        self.at = Iceberg("shop.events", catalog="others")

    def append(self, rows):
        self.table.append(rows)

    def delete(self, column, value):
        if self.table.scan(EqualTo(column, value)).count():  # or else PyIceberg warns
            self.table.delete(EqualTo(column, value))

    def compact(self):
        """PyIceberg has no compaction, so this overwrites the table with its own rows."""
        if (rows := self.table.scan().to_arrow()).num_rows:
            self.table.overwrite(rows)

    def expire(self):
        ids = {each.snapshot_id for each in self.table.snapshots()} - {self.snapshot()}
        self.table.maintenance.expire_snapshots().by_ids(list(ids)).commit()

    def snapshot(self):
        return self.table.metadata.current_snapshot_id

    def restore(self, snapshot):
        self.table.manage_snapshots().set_current_snapshot(snapshot).commit()


class ChangingDelta(ChangingTable):
    def __init__(self, folder, schema, **options):
        self.at = Delta(folder)
        write_deltalake(folder, schema.empty_table(), **options)

    @property
    def table(self):
        return DeltaTable(self.at.path)

    def append(self, rows):
        write_deltalake(self.at.path, rows, mode="append")

    def delete(self, column, value):
        self.table.delete(f"{column} = '{value}'")

    def overwrite(self, column, value, rows):
        write_deltalake(self.at.path, rows, mode="overwrite", predicate=f"{column} = '{value}'")

    def merge(self, column, rows):
        merger = self.table.merge(rows, f"s.{column} = t.{column}", "s", "t")
        merger.when_matched_update_all().when_not_matched_insert_all().execute()

    def compact(self):
        self.table.optimize.compact()

    def expire(self):
        self.table.vacuum(0, dry_run=False, enforce_retention_duration=False)

    def snapshot(self):
        return self.table.version()

    def restore(self, snapshot):
        if snapshot != self.snapshot():
            self.table.restore(snapshot)


class ChangingParquet(ChangingTable):
    library, location = pq, Parquet

    def __init__(self, folder, schema):
        self.folder, self.at = folder, self.location(folder)
        self._seconds = itertools.count(1)
        folder.mkdir(exist_ok=True)
        self.append(schema.empty_table())

    def append(self, rows):
        path = self.folder / f"{uuid.uuid4().hex}.{self.location.__name__.lower()}"
        self.library.write_table(rows, path)
        os.utime(path, (0, next(self._seconds)))  # the file system's clock is too coarse

    def delete(self, column, value):
        for path in list(self.folder.iterdir()):
            rows = self.library.read_table(path)
            if value in rows[column].to_pylist():
                self.append(rows.filter(pc.not_equal(rows[column], value).fill_null(True)))
                path.unlink()

    def compact(self):
        paths = list(self.folder.iterdir())
        self.append(pa.concat_tables(map(self.library.read_table, paths)))
        for path in paths:
            path.unlink()


class ChangingOrc(ChangingParquet):
    library, location = orc, Orc


class ChangingDuckDb(ChangingTable):
    """Numbers its loads in the change column ``batch``."""

    def __init__(self, folder, schema):
        folder.mkdir(exist_ok=True)
        self.path, self._batches = folder / "shop.duckdb", itertools.count(1)
        self.at = Query(f"duckdb://{self.path}", "events", change_column="batch")
        self.execute("CREATE TABLE events AS SELECT *, 0 AS batch FROM given", schema.empty_table())

    def execute(self, sql, rows=None):
        with duckdb.connect(self.path) as database:
            if rows is not None:
                database.register("given", rows)
            database.execute(sql)

    def append(self, rows):
        self.execute(f"INSERT INTO events SELECT *, {next(self._batches)} FROM given", rows)

    def delete(self, column, value):
        self.execute(f"DELETE FROM events WHERE {column} = '{value}'")

    def compact(self):
        self.execute("CREATE OR REPLACE TABLE events AS FROM events ORDER BY ALL")


CHANGING_TABLES = {
    "iceberg": ChangingIceberg,
    "delta": ChangingDelta,
    "parquet": ChangingParquet,
    "orc": ChangingOrc,
    "duckdb": ChangingDuckDb,
}
"""Each creates an empty table from a folder and an Arrow schema."""
