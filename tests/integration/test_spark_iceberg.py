"""Tondo reads the Iceberg tables that Spark writes."""

from __future__ import annotations

import uuid

import pytest

from tests.support.features.spark_rows import (
    SCHEMA,
    START,
    comparable,
    create_view,
    make_rows,
    read_by_ingest,
    read_in_place,
)
from tondo.features import Iceberg, Orc, Parquet, Source
from tondo.features.errors import BadInput
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.lake import Condition
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.tables.added_rows import cancel_rewrites

pytestmark = pytest.mark.thorough
AFTER_TEN_HOURS = Condition("at", ">=", (int(START.timestamp()) + 36_000) * 10**6)


@pytest.fixture(scope="module")
def warehouse(spark, tmp_path_factory):
    """The folder of the Hadoop catalog ``hadoop``."""
    create_view(spark, folder := tmp_path_factory.mktemp("warehouse"))
    settings = {"": "org.apache.iceberg.spark.SparkCatalog", ".type": "hadoop"}
    settings[".warehouse"] = f"file:{folder}"
    with spark.configured({f"spark.sql.catalog.hadoop{k}": v for k, v in settings.items()}):
        yield folder


class Table:
    """A table in the Hadoop catalog, which SQL statements refer to as ``$t``."""

    def __init__(self, spark, warehouse):
        self._spark, self.path = spark, warehouse / "shop" / f"t{uuid.uuid4().hex}"
        self.at = Iceberg(self.path)

    def sql(self, *statements):
        """Runs statements and returns the rows of the last."""
        name = f"hadoop.shop.{self.path.name}"
        return self._spark.sql(*(text.replace("$t", name) for text in statements))

    def create(self, by="", properties=(), query="SELECT * FROM events"):
        """Creates the table from a query."""
        pairs = ", ".join(f"'{name}'='{value}'" for name, value in dict(properties).items())
        clauses = f"{by and f'PARTITIONED BY ({by})'} {pairs and f'TBLPROPERTIES ({pairs})'}"
        self.sql(f"CREATE TABLE $t USING iceberg {clauses} AS {query}")

    def check(self, schema=SCHEMA):
        """Asserts that Tondo and Spark read the same rows, with and without pruning."""
        rows = self.sql(f"SELECT `{'`, `'.join(schema)}` FROM $t")
        assert read_in_place(self.at, schema) == comparable(rows)
        assert (recent_rows := [row for row in rows if row["id"] >= 20])
        assert read_in_place(self.at, schema, [AFTER_TEN_HOURS]) == comparable(recent_rows)


@pytest.fixture
def table(spark, warehouse):
    """A table that does not exist yet."""
    return Table(spark, warehouse)


@pytest.mark.parametrize("kind", ["parquet", "orc"])
@pytest.mark.parametrize("by", ["key", "days(at), bucket(2, key), truncate(30, id)"])
def test_partitioned_tables_keep_all_values(table, by, kind):
    """With identity and hidden partitioning. The folders of null and "null" are the same."""
    table.create(by, {"write.format.default": kind})
    table.check()
    assert read_by_ingest(table.path) == comparable(rows := make_rows())
    matches = read_in_place(table.at, where=[Condition("key", "==", "São Tomé")])
    assert matches == comparable([row for row in rows if row["key"] == "São Tomé"])


def test_decimals_local_times_and_structs(table):
    """Local times are read in the source's zone."""
    query = "SELECT timestamp_ntz'2025-11-02 08:00:00' AS at, 1.15 AS `Net Price`, struct(2 AS n) s"
    table.create("hours(at)", query=query)
    schema = {"at": "time", "net_price": "float", "s.n": "int"}
    rows = comparable([{"at": START, "net_price": 1.15, "s.n": 2}])
    assert read_in_place(table.at, schema, times="Europe/Berlin") == rows
    with pytest.raises(BadInput, match="zone"):
        read_in_place(table.at, schema)


def test_renamed_replaced_and_widened_columns(table):
    """Columns go by id, so reading the data files by name would bring dropped values back."""
    table.create(query="SELECT int(id) AS id, at AS old_at, key, flag FROM events")
    table.sql(
        "ALTER TABLE $t RENAME COLUMN old_at TO at",
        "ALTER TABLE $t ALTER COLUMN id TYPE bigint",
        "ALTER TABLE $t DROP COLUMN flag",
        "ALTER TABLE $t ADD COLUMN flag boolean",
    )
    table.check(schema := {name: SCHEMA[name] for name in ("id", "at", "key", "flag")})
    table.sql("INSERT INTO $t SELECT id, at, key, flag FROM events")
    table.check(schema)
    assert len(read_in_place(table.at, schema, [Condition("id", "==", 7)])) == 2
    with pytest.raises(BadInput, match="renamed or replaced columns"):
        read_by_ingest(table.path, schema)


@pytest.mark.parametrize("version", [1, 2])
def test_partition_evolution(table, version):
    """Files of three partition specs are in one snapshot."""
    table.create("days(at)", {"format-version": version})
    for change in ("ADD PARTITION FIELD flag", "DROP PARTITION FIELD days(at)"):
        table.sql(f"ALTER TABLE $t {change}", "INSERT INTO $t SELECT * FROM events")
    table.check()


@pytest.mark.parametrize(
    ("version", "mode", "kind", "delete_formats"),
    [
        (2, "copy-on-write", "parquet", []),
        (2, "merge-on-read", "parquet", ["PARQUET"]),
        (2, "merge-on-read", "orc", ["ORC"]),
        (3, "merge-on-read", "parquet", ["PUFFIN"]),
    ],
)
def test_deleted_and_updated_rows(table, version, mode, kind, delete_formats):
    """Version 3 has deletion vectors. The data files alone still contain the old rows."""
    modes = {"write.delete.mode": mode, "write.update.mode": mode}
    table.create("flag", {"format-version": version, "write.format.default": kind, **modes})
    formats = table.sql(
        "DELETE FROM $t WHERE id % 3 = 0",
        "UPDATE $t SET amount = 7 WHERE id % 4 = 0 AND flag",
        "SELECT DISTINCT file_format FROM $t.delete_files",
    )
    assert [row["file_format"] for row in formats] == delete_formats
    table.check()
    with pytest.raises(BadInput, match="deleted rows") as error:
        read_by_ingest(table.path)
    assert f"Iceberg('{table.path}')" in error.value.hint
    with pytest.raises(BadInput, match="deleted rows"):
        read_in_place((Orc if kind == "orc" else Parquet)(table.path / "data"))


def test_the_version_hint_may_be_outdated_or_missing(table):
    """Spark updates it after the commit, and ignores a failure to do so."""
    table.create(properties={"write.metadata.compression-codec": "gzip"})
    table.sql("DELETE FROM $t WHERE id >= 10")
    (hint := table.path / "metadata" / "version-hint.text").write_text("1")
    assert read_in_place(table.at) == comparable(make_rows(range(10)))
    hint.unlink()
    assert read_in_place(table.at) == comparable(make_rows(range(10)))


def import_files(spark, table, folder, kind, query):
    """Creates the table from a plain folder, whose files lack field ids and the column flag."""
    spark.run(f"spark.sql(query).write.partitionBy('flag').{kind}('{folder}')", query=query)
    table.create("flag", query=f"{query} LIMIT 0")
    table.sql(f"CALL hadoop.system.add_files('$t', '`{kind}`.`{folder}`')")


def test_imported_parquet_files(spark, table, tmp_path):
    """Their timestamps are INT96."""
    import_files(spark, table, tmp_path / "old", "parquet", "SELECT * FROM events WHERE flag")
    assert read_in_place(table.at) == comparable([row for row in make_rows() if row["flag"]])


def test_imported_orc_timestamps_are_refused(spark, table, tmp_path):
    """PyIceberg would take the clock of the writer's JVM for UTC."""
    import_files(spark, table, tmp_path / "old", "orc", "SELECT at, true AS flag FROM events")
    with pytest.raises(BadInput, match="local times"):
        read_in_place(table.at, {"at": "time"})


@pytest.mark.parametrize("kind", ["imported", "orc"])
def test_the_year_9999_is_refused_where_it_would_overflow(spark, table, tmp_path, kind):
    """PyIceberg reads both INT96 and ORC timestamps as nanoseconds. The hint helps."""
    query = "SELECT at, timestamp'9999-12-31 00:00:00Z' AS end, true AS flag FROM events"
    if kind == "orc":
        table.create(properties={"write.format.default": kind}, query=query)
    else:
        import_files(spark, table, tmp_path / "old", "parquet", query)
    assert len(read_in_place(table.at, {"at": "time"})) == 48
    with pytest.raises(BadInput, match="outside the years"):
        read_in_place(table.at, {"at": "time", "end": "time"})
    table.sql(
        "ALTER TABLE $t SET TBLPROPERTIES ('write.format.default'='parquet')",
        "CALL hadoop.system.rewrite_data_files(table => '$t', "
        "options => map('rewrite-all', 'true'))",
    )
    assert "9999-12-31" in read_in_place(table.at, {"at": "time", "end": "time"})[0]


def test_avro_data_files_are_refused(table):
    """The hint says how to convert them."""
    table.create(properties={"write.format.default": "avro"})
    with pytest.raises(BadInput, match="Avro") as error:
        read_in_place(table.at)
    assert "rewrite_data_files" in error.value.hint


def test_delete_files_are_changes_and_maintenance_is_not(table):
    """Not even if the snapshot before a compaction has expired."""
    table.create(properties={"write.delete.mode": "merge-on-read"})
    source = Source("s", at=table.at, event_time="at", schema={"id": int, "at": "time"})
    events = open_external(source, MemoryLake())
    for deleted_id in (7, 8):
        bookmark = events.bookmark(old := events.latest())
        table.sql(f"DELETE FROM $t WHERE id = {deleted_id}")
        changes = cancel_rewrites(events.changes(old, events.latest(), bookmark, ["id"]), "t")
        assert [n for rows in changes.removed() for n in rows["id"].to_pylist()] == [deleted_id]
        assert not sum(map(len, changes.added()))
    assert table.sql("SELECT file_path FROM $t.delete_files")
    bookmark = events.bookmark(old := events.latest())
    table.sql(
        "CALL hadoop.system.rewrite_data_files(table=>'$t', options => map('rewrite-all','true'))",
        "CALL hadoop.system.expire_snapshots('$t', TIMESTAMP '2100-01-01 00:00:00')",
    )
    assert events.latest() != old
    assert not events.has_new_data(old, bookmark)
