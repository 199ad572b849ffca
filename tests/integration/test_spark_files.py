"""Tondo reads the Parquet and ORC folders that Spark writes, by ingest and in place."""

from __future__ import annotations

import shutil
from datetime import UTC, datetime

import pytest
from pyarrow.orc import ORCFile

from tests.servers.spark import SESSION_ZONE
from tests.support.features.spark_rows import (
    SCHEMA,
    comparable,
    create_view,
    make_rows,
    read_by_ingest,
    read_in_place,
    reading_warnings,
)
from tondo.features import Orc, Parquet
from tondo.features.errors import BadInput
from tondo.features.offline.lake import Condition

pytestmark = pytest.mark.thorough
KINDS = {"parquet": Parquet, "orc": Orc}
both_formats = pytest.mark.parametrize("kind", KINDS)
NOON = datetime(2025, 7, 1, 12, tzinfo=UTC)
AT_NOON = "timestamp'2025-07-01 12:00:00Z' AS at"


@pytest.fixture(scope="module", autouse=True)
def events(spark, tmp_path_factory):
    """Creates the view that the tests select from."""
    create_view(spark, tmp_path_factory.mktemp("events"))


class Folder:
    """A folder that Spark writes and Tondo reads."""

    def __init__(self, spark, path, kind):
        self._spark, self._kind = spark, kind
        self.path, self.at = path, KINDS[kind](path)

    def append(self, query="SELECT * FROM events", by=(), **options):
        """Writes a query's rows, partitioned ``by`` some columns."""
        options |= {"path": str(self.path), "format": self._kind, "partitionBy": list(by)}
        self._spark.run("spark.sql(query).write.save(mode='append', **o)", query=query, o=options)

    def check(self, rows, schema=SCHEMA, **options):
        """Asserts that both ways of reading return these rows."""
        assert read_in_place(self.at, schema, **options) == comparable(rows)
        assert read_by_ingest(self.path, schema, **options) == comparable(rows)

    def check_refused(self, message, schema):
        """Asserts that both ways of reading fail."""
        for read, location in ((read_in_place, self.at), (read_by_ingest, self.path)):
            with pytest.raises(BadInput, match=message):
                read(location, schema)


@pytest.fixture
def folder(spark, tmp_path, kind):
    """An empty folder for the test's format."""
    return Folder(spark, tmp_path / "events", kind)


@both_formats
def test_partitioned_tables_keep_all_values(folder):
    """Keys are null, escaped or zero-padded, and times= must not shift any instant."""
    folder.append(by=["key", "flag"])
    folder.check(rows := make_rows())
    folder.check(rows, times="Europe/Berlin")
    start = rows[20]["at"].replace(microsecond=0)
    where = [Condition("at", ">=", int(start.timestamp()) * 10**6), Condition("key", "==", "007")]
    assert (expected := [row for row in rows[20:] if row["key"] == "007"])
    assert read_in_place(folder.at, where=where) == comparable(expected)


@pytest.mark.parametrize(
    ("kind", "codec"),
    [("parquet", codec) for codec in ("none", "gzip", "zstd", "lz4", "lz4_raw")]
    + [("orc", codec) for codec in ("none", "zlib", "snappy", "lz4")],
)
def test_codecs(folder, codec):
    """The other tests use the default of each format."""
    folder.append(compression=codec)
    folder.check(make_rows())


@pytest.mark.parametrize("kind", ["orc"])
def test_lzo_is_refused(folder):
    """The time zone is in a part of the file that Tondo cannot decompress."""
    folder.append(compression="lzo")
    folder.check_refused("compression is not", SCHEMA)


@pytest.mark.parametrize("kind", ["parquet"])
@pytest.mark.parametrize(
    "settings",
    [
        {"spark.sql.parquet.writeLegacyFormat": "true"},
        {"spark.sql.parquet.outputTimestampType": "TIMESTAMP_MICROS"},
        {"parquet.writer.version": "v2"},
    ],
)
def test_parquet_layouts(spark, folder, settings):
    """Legacy lists, timestamps other than INT96, and version 2 pages."""
    with spark.configured(settings):
        folder.append()
    folder.check(make_rows())


@both_formats
def test_decimals_small_numbers_and_structs(folder):
    """Spark stores decimals in three ways, depending on their precision."""
    folder.append(
        f"SELECT {AT_NOON}, 1.15 AS a, decimal(7) AS b, cast(-0.1 AS decimal(38, 18)) AS c, "
        f"cast(0 AS decimal(38, 18)) AS d, -3Y AS e, 0.5F AS f, struct({AT_NOON}, 2S AS n) AS s, "
        "map('k', timestamp'2025-07-01 12:00:00Z') AS m"
    )
    row = {"at": NOON, "a": 1.15, "b": 7, "c": -0.1, "d": 0, "e": -3, "f": 0.5}
    row |= {"s.at": NOON, "s.n": 2}
    schema = {name: type(value) for name, value in row.items()}
    folder.check([row | {"m": {"k": NOON}}], schema | {"m": "map<str,time>"})


@both_formats
@pytest.mark.parametrize("value", ["timestamp_ntz'2025-07-01 00:00:00'", "date'2025-07-01'"])
def test_local_times_need_a_zone(folder, value):
    """In ORC, timestamp_ntz is an integer that looks like a Unix time."""
    folder.append(f"SELECT {value} AS at")
    folder.check_refused("zone", {"at": "time"})
    midnight = datetime(2025, 6, 30, 22, tzinfo=UTC)
    folder.check([{"at": midnight}], {"at": "time"}, times="Europe/Berlin")


@both_formats
def test_typed_partition_values(folder):
    """Spark writes a timestamp into a folder's name in the session's zone, and omits the zone."""
    folder.append(
        f"SELECT 1 AS id, {AT_NOON}, date'2025-07-01' AS day, '07' AS Month, 1e10 AS big, "
        "-1.25 AS price, 3 AS _batch",
        by=["at", "day", "Month", "big", "price", "_batch"],
    )
    row = {"at": NOON, "day": "2025-07-01", "month": 7, "big": 1e10, "price": -1.25}
    schema = {name: type(value) for name, value in row.items()}
    folder.check([row], schema, times=SESSION_ZONE)
    folder.check_refused("zone", schema)


@pytest.mark.parametrize("kind", ["orc"])
def test_each_orc_file_is_read_in_the_zone_of_its_writer(spark, folder):
    """Clusters in different zones append to one table."""
    for index, zone in enumerate(["UTC", "Australia/Lord_Howe", "Europe/Moscow"]):
        spark.run(
            "zones = spark._jvm.java.util.TimeZone\n"
            "original = zones.getDefault()\n"
            "zones.setDefault(zones.getTimeZone(zone))\n"
            f"try: spark.table('events').where('id % 3 = {index}').write.orc(path, 'append')\n"
            "finally: zones.setDefault(original)",
            zone=zone,
            path=str(folder.path),
        )
    folder.check(make_rows())


@pytest.mark.parametrize("kind", ["orc"])
def test_orc_files_with_several_stripes(folder):
    """The times cover all seasons of several decades."""
    query = "SELECT timestamp_seconds(id * 99991) AS at FROM range(12000)"
    folder.append(query, **{"orc.stripe.row.count": "5000"})
    assert ORCFile(next(folder.path.glob("*.orc"))).nstripes > 1
    rows = [{"at": datetime.fromtimestamp(id * 99_991, UTC)} for id in range(12_000)]
    folder.check(rows, {"at": "time"})


@both_formats
def test_the_year_9999_does_not_overflow(folder, kind):
    """Arrow reads INT96 and ORC timestamps as nanoseconds by default."""
    folder.append(f"SELECT {AT_NOON}, timestamp'9999-12-31 00:00:00Z' AS end")
    schema = {"at": "time", "end": "time"}
    if kind == "parquet":
        folder.check([{"at": NOON, "end": datetime(9999, 12, 31, tzinfo=UTC)}], schema)
    else:
        folder.check_refused("outside the years", schema)
        folder.check([{"at": NOON}], {"at": "time"})


@both_formats
def test_julian_dates_load_with_a_warning(spark, folder):
    """They are several days off."""
    with spark.configured({"spark.sql.parquet.datetimeRebaseModeInWrite": "LEGACY"}):
        folder.append(f"SELECT {AT_NOON}, date'1000-01-01' AS born")
    folder.check([{"at": NOON}], {"at": "time"})
    for text in reading_warnings(folder.at, folder.path, {"at": "time", "born": "time"}):
        assert "Julian calendar" in text


@both_formats
def test_markers_empty_parts_and_unfinished_writes_are_skipped(folder):
    """The newest file has no rows."""
    folder.append()
    (part,) = folder.path.glob("part-*")
    folder.append("SELECT * FROM events WHERE id < 0")
    (attempt := folder.path / "_temporary" / "0").mkdir(parents=True)
    shutil.copy(part, attempt)
    assert len([*folder.path.glob(".part-*.crc"), *folder.path.glob("_SUCCESS")]) == 3
    folder.check(make_rows())


@both_formats
def test_schemas_are_merged_by_name(folder):
    """Later files add, reorder and widen columns. A load must be told that one is optional."""
    folder.append(f"SELECT 1 AS id, {AT_NOON}")
    folder.append(f"SELECT 'a' AS key, {AT_NOON}, 2L AS ID")
    schema = {"id": "int", "at": "time", "key": "str"}
    rows = comparable([{"id": 1, "at": NOON, "key": None}, {"id": 2, "at": NOON, "key": "a"}])
    assert read_in_place(folder.at, schema) == rows
    assert read_by_ingest(folder.path, schema, optional=["key"]) == rows


@both_formats
def test_a_retried_batch_of_a_stream_counts_once(spark, folder, kind, tmp_path):
    """The first attempt wrote its files, and crashed before committing them."""
    spark.run(f"spark.table('events').write.parquet('{tmp_path}/input')")
    stream = (
        f"spark.readStream.schema(spark.table('events').schema).parquet('{tmp_path}/input')"
        f".writeStream.trigger(availableNow=True).start('{folder.path}', '{kind}', "
        f"partitionBy='flag', checkpointLocation='{tmp_path}/state').awaitTermination()"
    )
    spark.run(stream)
    for file in (*folder.path.glob("_spark_metadata/*"), *tmp_path.glob("state/commits/*")):
        file.unlink()
    spark.run(stream)
    assert len(list(folder.path.glob("flag=true/part-*"))) == 2
    folder.check(make_rows())
