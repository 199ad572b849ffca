"""An outage of the object storage is retried, and not blamed on the query or on Tondo."""

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import tondo.features as f
from tondo.features.derived.database import open_database
from tondo.features.derived.recomputation import RowFiles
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
