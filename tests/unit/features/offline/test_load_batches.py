"""How rows are split into files and batches changes neither what is stored, nor what is refused."""

from itertools import chain
from random import Random

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import tondo.features as f
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.ingest import dead_letter_name, ingest
from tondo.features.reading import arrow_files, batching
from tondo.features.reading.files import list_data_files
from tondo.features.reading.format import Format
from tondo.features.reading.table import open_file, read_file_batches

SOURCE = f.Source(
    "s", table="lake.s", event_time="t", event_id="id", schema={"id": int, "t": "time", "x": str}
)
SCHEMA = pa.schema({"id": pa.int64(), "t": pa.timestamp("us", "UTC"), "x": pa.string()})


@pytest.mark.parametrize(("seed", "batch_bytes"), [(0, 500), (1, 5_000), (2, 1 << 20)])
def test_many_files_are_stored_together_and_dead_letters_name_theirs(
    tmp_path, monkeypatch, seed, batch_bytes
):
    monkeypatch.setattr(batching, "BATCH_BYTES", batch_bytes)
    random, lake, ids = Random(seed), IcebergLake(tmp_path / "lake"), iter(range(10_000))
    files = {
        f"{number}.parquet": [
            {
                "id": next(ids),
                "t": random.choice([None, *[1_600_000_000 * 10**6] * 5]),
                "x": "x" * 30,
            }
            for _ in range(random.randrange(20))
        ]
        for number in range(25)
    }
    for name, rows in files.items():
        pq.write_table(pa.Table.from_pylist(rows, SCHEMA), tmp_path / name)
    ingest(lake, SOURCE, [tmp_path / name for name in files])

    rows = [(row, name) for name in files for row in files[name]]
    assert sorted(lake.scan("lake.s")["id"].to_pylist()) == [r["id"] for r, _ in rows if r["t"]]
    letters = lake.scan(dead_letter_name(SOURCE)).to_pylist()
    found = sorted((row["id"], row["__file"].rpartition("/")[2]) for row in letters)
    assert found == [(row["id"], name) for row, name in rows if not row["t"]]
    assert len(lake.files("lake.s")) <= 1 + 3 * 50 * len(rows) // batch_bytes


def read(path, names):
    (file,) = list_data_files([path])
    return list(read_file_batches(open_file(file, Format(), {}), names))


@pytest.mark.parametrize("length", [1, 100, 2_000])
def test_parquet_batches_are_limited_in_bytes_whatever_the_footer_says(
    tmp_path, monkeypatch, length
):
    """A string that repeats is stored once."""
    monkeypatch.setattr(batching, "BATCH_BYTES", 30_000)
    monkeypatch.setattr(arrow_files, "_PIECE_ROWS", 10)
    pq.write_table(pa.table({"n": range(995), "x": ["x" * length] * 995}), tmp_path / "a.parquet")
    batches = read(tmp_path / "a.parquet", ["n", "x"])
    assert [n for batch in batches for n in batch.columns["n"].to_pylist()] == [*range(995)]
    assert all(batch.first_row == batch.columns["n"][0].as_py() + 1 for batch in batches)
    sizes = [sum(column.nbytes for column in batch.columns.values()) for batch in batches]
    assert max(sizes) <= 30_000
    assert all(size > 15_000 for size in sizes[:-1])
    assert sum(batch.rows for batch in read(tmp_path / "a.parquet", [])) == 995


def test_row_groups_may_have_more_categories_together_than_their_indices_can_count(tmp_path):
    schema = pa.schema({"x": pa.dictionary(pa.int8(), pa.string())})
    groups = [[f"{group}-{n}" for n in range(100)] for group in range(3)]
    with pq.ParquetWriter(tmp_path / "a.parquet", schema) as writer:
        for values in groups:
            writer.write_table(pa.table({"x": values}, schema))
    batches = read(tmp_path / "a.parquet", ["x"])
    assert [x for batch in batches for x in batch.columns["x"].to_pylist()] == [*chain(*groups)]
