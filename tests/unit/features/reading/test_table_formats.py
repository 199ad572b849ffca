"""The files of Delta, Iceberg and Hudi tables give the table's rows, or are refused."""

import random
from datetime import UTC, datetime

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from deltalake import DeltaTable, write_deltalake
from pyiceberg.catalog.sql import SqlCatalog

from tondo.features import Parquet, Source
from tondo.features.errors import BadInput
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.memory import MemoryLake
from tondo.features.preparing import read_table

SCHEMA = {"k": str, "n": int, "at": datetime}


def rows(first):
    """Four rows in two partitions."""
    at = [datetime(2025, 3, 1, tzinfo=UTC)] * 4
    return pa.table({"k": list("aabb"), "n": range(first, first + 4), "at": at})


def external(folder, **options):
    """A folder that is read in place."""
    return open_external(
        Source("s", at=Parquet(folder), event_time="at", schema=SCHEMA, **options), MemoryLake()
    )


def delta(folder, changes):
    """Writes a table; returns its folder, that of its partitions, and its rows."""
    write_deltalake(folder, rows(0), partition_by=["k"])
    for step, change in enumerate(changes, 1):
        if change == "delete":
            DeltaTable(folder).delete("n = 0")
        else:
            write_deltalake(folder, rows(10 * step), mode=change)
    return folder, folder, DeltaTable(folder).to_pyarrow_table(engine="datafusion")


def iceberg(folder, changes):
    """Writes a table; returns its folder, that of its partitions, and its rows."""
    catalog = SqlCatalog("c", uri="sqlite:///:memory:", warehouse=f"file://{folder}")
    catalog.create_namespace("shop")
    table = catalog.create_table("shop.t", rows(0).schema, location=f"file://{folder}")
    with table.update_spec() as layout:
        layout.add_identity("k")
    table.append(rows(0))
    for step, change in enumerate(changes, 1):
        getattr(table, change)("n == 0" if change == "delete" else rows(10 * step))
    catalog.close()
    return folder, folder / "data", table.scan().to_arrow()


def read_numbers(way, folder):
    """The column n, from a folder, from a list of its files, or in place."""
    if way == "external":
        table = external(folder)
        return table.scan(table.latest(), ["n"])["n"].to_pylist()
    paths = [folder] if way == "folder" else sorted(folder.rglob("*.parquet"))
    return read_table(paths, SCHEMA)["n"].to_pylist()


@pytest.mark.sampled
@pytest.mark.filterwarnings("ignore:Delete operation did not match")
@pytest.mark.parametrize("write", [delta, iceberg])
@pytest.mark.parametrize("seed", range(6))
def test_files_are_refused_exactly_if_they_differ_from_their_table(tmp_path, write, seed):
    """The reference is the format's own library."""
    changes = random.Random(seed).choices(["append", "delete", "overwrite"], k=seed % 3)
    root, data, table = write(tmp_path / "t", changes)
    cases = [(root, "ab", "external")]
    for folder, keys in ((data, "ab"), (data / "k=a", "a"), (data / "k=b", "b")):
        cases += [(folder, keys, way) for way in ("folder", "files", "external")]
    for folder, keys, way in cases:
        expected = sorted(row["n"] for row in table.to_pylist() if row["k"] in keys)
        if sum(pq.read_metadata(f).num_rows for f in folder.rglob("*.parquet")) == len(expected):
            assert sorted(read_numbers(way, folder)) == expected
        else:
            with pytest.raises(BadInput, match="overwritten or deleted rows"):
                read_numbers(way, folder)


@pytest.mark.parametrize("way", ["folder", "files", "external"])
def test_a_hudi_table_is_refused(tmp_path, way):
    """Tondo cannot read its timeline."""
    (tmp_path / ".hoodie").mkdir()
    (tmp_path / ".hoodie" / "hoodie.properties").touch()
    pq.write_table(rows(0), tmp_path / "a.parquet")
    with pytest.raises(BadInput, match="is a Hudi table"):
        read_numbers(way, tmp_path)


def test_an_external_folder_gives_the_remarks_of_a_load(tmp_path):
    """On skipped files, contradicted folder names and times that occurred twice."""
    (tmp_path / "k=a").mkdir()
    (tmp_path / "_SUCCESS").touch()
    pq.write_table(rows(0)[:2], tmp_path / "k=a" / "0.parquet")
    table = external(tmp_path, times="Europe/Berlin")
    assert not list(table.reading_remarks(table.latest(), list(SCHEMA)))
    local = rows(0).set_column(2, "at", pa.array(["2025-10-26 02:30"] * 4))
    for name in ("1.parquet", "_late.parquet", "2.parquet.gzip"):
        pq.write_table(local, tmp_path / "k=a" / name)
    clock, folder, skipped = table.reading_remarks(table.latest(), list(SCHEMA))
    assert "occurred twice" in str(clock)
    assert "overrides the partition folder k=a in 2 of the rows" in str(folder)
    assert "skipped k=a/2.parquet.gzip, k=a/_late.parquet." in str(skipped)
