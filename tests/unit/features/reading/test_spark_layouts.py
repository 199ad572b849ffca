"""Spark's conventions, without Spark. The ORC files come from the suite ``spark``."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from decimal import Decimal

import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from pyarrow import orc
from pyiceberg.catalog.sql import SqlCatalog

from tests.support.features.spark_rows import (
    START,
    comparable,
    make_rows,
    read_by_ingest,
    read_in_place,
    reading_warnings,
)
from tests.support.paths import ROOT
from tondo.features import Iceberg, Orc, Parquet, Source
from tondo.features.errors import BadInput
from tondo.features.offline.external.opening import open_external
from tondo.features.reading.files import skipped_file_warnings

SAMPLES = ROOT / "tests" / "support" / "features"
ROW, TIME = {"at": START}, {"at": "time"}
FOREVER = datetime(9999, 12, 31, tzinfo=UTC)


def write(path, row=ROW, metadata=None, **options):
    """Writes a Parquet file with one row."""
    path.parent.mkdir(parents=True, exist_ok=True)
    pq.write_table(pa.Table.from_pylist([row], metadata=metadata), path, **options)


def test_orc_timestamps_are_the_instants_that_spark_wrote():
    """The JVM was in Los Angeles, and some times are in the hour that occurred twice."""
    path = SAMPLES / "spark_events.orc"
    assert read_by_ingest(path) == comparable(make_rows())
    assert read_in_place(Orc(path), times="Asia/Tokyo") == comparable(make_rows())


def test_timestamp_ntz_in_orc_is_not_a_unix_time():
    """Only an attribute distinguishes it from an integer."""
    with pytest.raises(BadInput, match="without a time zone"):
        read_by_ingest(SAMPLES / "spark_timestamp_ntz.orc", TIME)


@pytest.mark.parametrize("codec", ["uncompressed", "zlib", "snappy", "lz4", "zstd"])
def test_orc_times_that_would_overflow_are_refused(tmp_path, codec):
    """The other columns can still be read."""
    path = tmp_path / "a.orc"
    orc.write_table(pa.table({"ends": [[FOREVER]], "at": [START]}), path, compression=codec)
    assert read_by_ingest(path, TIME) == comparable([ROW])
    with pytest.raises(BadInput, match="'ends' has times outside"):
        read_by_ingest(path, TIME | {"ends": "list<time>"})


@pytest.mark.parametrize("size", [0, 3, 2_000])
def test_a_truncated_orc_file_is_refused(tmp_path, size):
    """The error names the format."""
    (tmp_path / "a.orc").write_bytes((SAMPLES / "spark_events.orc").read_bytes()[:size])
    with pytest.raises(BadInput, match="cannot be read as ORC"):
        read_by_ingest(tmp_path)


def test_nested_int96_is_utc(tmp_path):
    """The source's zone does not apply to it."""
    row = ROW | {"visits": [START], "s": ROW}
    write(tmp_path / "a.parquet", row, use_deprecated_int96_timestamps=True, store_schema=False)
    schema = TIME | {"visits": "list<time>", "s.at": "time"}
    rows = read_in_place(Parquet(tmp_path), schema, times="Asia/Tokyo")
    assert rows == comparable([ROW | {"visits": [START], "s.at": START}])


def test_a_decimal_zero_is_an_integer(tmp_path):
    """Spark's default scale is 18."""
    write(tmp_path / "a.parquet", ROW | {"n": Decimal("0E-18")})
    assert read_by_ingest(tmp_path, TIME | {"n": "int"}) == comparable([ROW | {"n": 0}])


@pytest.mark.parametrize("days", [-719_164, -171_664])
def test_julian_dates_load_with_a_warning(tmp_path, days):
    """The first is how Spark stores the placeholder 0001-01-01 in its legacy calendar."""
    legacy = {"org.apache.spark.legacyDateTime": ""}
    rows = pa.table({"at": [START], "born": pa.array([days], pa.date32())}, metadata=legacy)
    pq.write_table(rows, tmp_path / "a.parquet")
    for text in reading_warnings(Parquet(tmp_path), tmp_path, TIME | {"born": "time"}):
        assert "Julian calendar" in text


def test_the_julian_placeholder_is_the_year_1(tmp_path):
    """It is stored as December 30 of the year 0."""
    born = pa.array([-719_164 * 86_400_000_000], pa.timestamp("us", "UTC"))
    rows = pa.table({"at": [START], "born": born}, metadata={"org.apache.spark.version": "2.4.8"})
    pq.write_table(rows, tmp_path / "a.parquet")
    expected = comparable([ROW | {"born": datetime(1, 1, 1, tzinfo=UTC)}])
    assert read_by_ingest(tmp_path, TIME | {"born": "time"}) == expected


def test_int96_after_an_extension_column(tmp_path):
    """An interval is one Arrow column, but two in the file."""
    rows = pa.table(pd.DataFrame({"band": pd.interval_range(0, 1), "at": [START], "n": [1]}))
    pq.write_table(rows, tmp_path / "a.parquet", use_deprecated_int96_timestamps=True)
    stored = read_by_ingest(tmp_path, TIME | {"n": "int"}, times="Asia/Tokyo")
    assert stored == comparable([ROW | {"n": 1}])


@pytest.mark.parametrize(
    ("visible", "hidden"),
    [
        ("day=1/a", "_tmp_day=1/a"),
        ("a", "_day=1/a"),
        ("y=1/day=1/a", "y=1/_tmp_day=1/a"),
        ("_day=1/a", "_temporary/a"),
        ("day=1/a", "day=2/_part=1"),
    ],
)
def test_an_underscore_hides_a_partition_beside_visible_data(tmp_path, visible, hidden):
    """It always hides a file."""
    write(tmp_path / f"{visible}.parquet")
    write(tmp_path / f"{hidden}.parquet", {"at": START.replace(year=2020)})
    assert read_in_place(Parquet(tmp_path), TIME) == comparable([ROW])
    assert read_by_ingest(tmp_path, TIME) == comparable([ROW])


def test_partition_names_match_like_column_names(tmp_path):
    """A leading underscore does not hide a partition."""
    write(tmp_path / "Country=de" / "_batch=1" / "a.parquet")
    schema, rows = TIME | {"country": "str"}, comparable([ROW | {"country": "de"}])
    assert read_in_place(Parquet(tmp_path), schema) == read_by_ingest(tmp_path, schema) == rows


def test_uncommitted_files_of_a_stream_are_skipped_and_reported(tmp_path):
    """Also when only one partition is read. A compacted log replaces the earlier batches."""
    (log := tmp_path / "_spark_metadata").mkdir()
    for n, batch in enumerate(["8", "9.compact", ".11.tmp", "10"]):
        write(tmp_path / "k=a" / f"part-{n}.parquet", ROW | {"n": n})
        (log / batch).write_text("v1\n" + json.dumps({"path": f"file:/old/k=a/part-{n}.parquet"}))
    schema, rows = TIME | {"n": "int"}, comparable([ROW | {"n": 1}, ROW | {"n": 3}])
    for folder in (tmp_path, tmp_path / "k=a"):
        assert read_in_place(Parquet(folder), schema) == read_by_ingest(folder, schema) == rows
    table = open_external(Source("s", at=Parquet(tmp_path), event_time="at", schema=TIME))
    for remarks in (table.reading_remarks(table.latest(), []), skipped_file_warnings([tmp_path])):
        assert "part-2.parquet: Spark has not committed" in " ".join(map(str, remarks))
    (log / "10").write_text("v1\n{")
    with pytest.raises(BadInput, match="not a valid log"):
        read_by_ingest(tmp_path, schema)


@pytest.fixture
def table(tmp_path):
    """An Iceberg table with one row, in the folder ``shop/t``."""
    with SqlCatalog("c", uri="sqlite://", warehouse=f"file://{tmp_path}") as catalog:
        catalog.create_namespace("shop")
        rows = pa.Table.from_pylist([ROW])
        (table := catalog.create_table("shop.t", rows.schema)).append(rows)
        yield table


def test_an_iceberg_folder_is_ingested_only_if_its_files_are_the_table(table, tmp_path):
    """Files may be elsewhere, or have columns under former names."""
    folder = tmp_path / "shop" / "t"
    assert read_by_ingest(folder, TIME) == comparable([ROW])
    write(tmp_path / "a.parquet")
    table.add_files([f"{tmp_path}/a.parquet"])
    with pytest.raises(BadInput, match="data files in other folders"):
        read_by_ingest(folder, TIME)
    table.update_schema().rename_column("at", "time").commit()
    with pytest.raises(BadInput, match="renamed"):
        read_by_ingest(folder, TIME)


def test_imported_int96_that_would_overflow_is_refused(table, tmp_path):
    """PyIceberg would return a time in 1816."""
    write(path := tmp_path / "a.parquet")
    table.add_files([str(path)])
    write(path, {"at": FOREVER}, use_deprecated_int96_timestamps=True, store_schema=False)
    with pytest.raises(BadInput, match="outside the years"):
        read_in_place(Iceberg(table.metadata_location), TIME)


def test_an_outdated_version_hint_is_ignored(table, tmp_path):
    """Versions are compared as numbers."""
    folder = tmp_path / "shop" / "t" / "metadata"
    for version, path in enumerate(sorted(folder.glob("*.json")), 9):
        path.rename(folder / f"v{version}.metadata.json")
    (folder / "version-hint.text").write_text("9")
    assert read_in_place(Iceberg(folder.parent), TIME) == comparable([ROW])
