"""DuckDB reads URLs through the lake's file systems."""

from concurrent.futures import ThreadPoolExecutor

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import tondo.features as f
from tondo.features.derived.database import open_database
from tondo.features.derived.recomputation import RowFiles
from tondo.features.derived.remote_files import RemoteFiles
from tondo.features.errors import Unavailable


def test_a_file_that_cannot_be_read_is_an_outage(tmp_path):
    source = f.Source("rows", table="lake.rows", event_time="at", schema={"at": "time"})
    file = tmp_path / "rows.parquet"
    tables = {"rows": RowFiles(source, (file.as_uri(),))}
    pq.write_table(pa.table({"at": pa.array([1], pa.timestamp("us", "UTC"))}), file)
    with pytest.raises(duckdb.InvalidInputException), open_database(tables) as db:
        db.execute("SELECT error(chr(10) || 'OSError: text') FROM rows").fetchall()
    file.unlink()
    with pytest.raises(Unavailable, match="object storage"), open_database(tables):
        pass


def test_a_thread_reads_from_its_own_position(tmp_path):
    (path := tmp_path / "file").write_bytes(b"0123456789")
    file = RemoteFiles().open(path.as_uri().encode().hex())
    with ThreadPoolExecutor(1) as other:
        file.seek(2)
        other.submit(file.seek, 7).result()
        assert (file.read(2), other.submit(file.read, 5).result()) == (b"23", b"789")
    assert file.read(1) == b"4"
