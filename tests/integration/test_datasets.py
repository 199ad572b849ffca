"""Tables as Ray datasets."""

from __future__ import annotations

import random
from datetime import timedelta

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import ray.data
from ray.data import DataContext

import tondo
from tests.support.features import outside_tables
from tests.support.features.spark_rows import SCHEMA, START, comparable, make_rows
from tondo.features import Source, hours
from tondo.features.algebra.view import valid_events
from tondo.features.frames.frame import read_rows
from tondo.features.offline import table_scans
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import Condition, source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.on_ray import datasets

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("ray_session")]


@pytest.fixture(autouse=True)
def small_tasks(monkeypatch):
    """Makes a few rows need several tasks and a shuffle."""
    monkeypatch.setattr(table_scans, "PART_ROWS", 40)
    monkeypatch.setattr(datasets, "SHARD_ROWS", 70)


def read(dataset):
    """Executes a dataset."""
    batches = dataset.iter_batches(batch_size=None, batch_format="pyarrow")
    return comparable([row for batch in batches for row in batch.to_pylist()])


def test_tasks_read_the_pinned_snapshot(tmp_path, monkeypatch):
    """The caller opens no data file, and an empty dataset still has its schema."""
    (tmp_path / "definitions.py").write_text(
        "from tondo.features import Source\n"
        f"s = Source('s', table='lake.s', event_time='at', schema={SCHEMA})"
    )
    store = tondo.open()
    store.apply(tmp_path / "definitions.py")
    store.ingest("s", rows := make_rows(range(100)))
    pinned = store.dataset("s")
    store.ingest("s", make_rows([100]))
    monkeypatch.delattr(pq, "ParquetFile")
    assert read(pinned) == comparable(rows)
    assert store.dataset("lake.s", since=rows[90]["at"]).count() == 11
    assert len(pinned.limit(3).to_pandas()) == 3
    assert pinned.select_columns(["id"]).sum("id") == 4_950
    empty = store.dataset("s", columns=["id"], until=START)
    assert (empty.schema().names, empty.count()) == (["id"], 0)


@pytest.mark.parametrize(("window", "id_count"), [(None, 90), (20, 90), (None, 1)])
def test_duplicates_in_different_tasks_count_once(tmp_path, monkeypatch, window, id_count):
    """The reference is a loop over the rows in order of arrival."""
    # Smaller than a shard, which must stay in one piece all the same.
    monkeypatch.setattr(DataContext.get_current(), "target_max_block_size", 3_000)
    rng, hour = random.Random(1), timedelta(hours=1)
    ids = [f"e{n}" for n in range(id_count)] + [None] * (id_count // 9)
    rows = [
        row | {"event": rng.choice(ids), "known": row["at"] + rng.randrange(4) * hour}
        for row in make_rows(range(300))
    ]
    expected, last_seen = [], {}
    for row in sorted(rows, key=lambda row: row["known"]):
        if row["known"] - row["at"] <= 2 * hour:
            previous = row["event"] and last_seen.get(row["event"])
            if not previous or (window and row["known"] - previous > window * hour):
                expected.append(row)
            last_seen[row["event"]] = row["known"]
    source = Source(
        "s",
        table="lake.s",
        event_time="at",
        available_at="known",
        event_id="event",
        lateness=hours(2),
        duplicates_within=window and hours(window),
        bucket_by="key",
        schema=SCHEMA | {"event": "str", "known": "time"},
    )
    (lake := IcebergLake(tmp_path)).create(source_table_spec(source))
    snapshot = lake.append("lake.s", pa.Table.from_pylist(rows))
    where = [Condition("id", ">=", 50)]
    dataset = datasets.to_dataset(table_scans.scan_source(source, lake, snapshot, where=where))
    expected = comparable([row for row in expected if row["id"] >= 50])
    assert read(dataset) == expected
    # Ray's optimizer must not move a limit or smaller batches ahead of the deduplication.
    assert len(read(dataset.limit(30))) == min(30, len(expected))
    assert read(dataset.map_batches(lambda b: b, batch_size=7, batch_format="pyarrow")) == expected


@pytest.mark.parametrize("kind", outside_tables.KINDS)
def test_external_tables(tmp_path, kind):
    """The rows are those that a join counts."""
    at = outside_tables.KINDS[kind](tmp_path, outside_tables.payments())
    source = outside_tables.source(at, event_id="payment", lateness=hours(1))
    snapshot = (table := open_external(source, MemoryLake())).latest()
    dataset = datasets.to_dataset(table_scans.scan_source(source, MemoryLake(), snapshot))
    assert read(dataset) == comparable(valid_events(table.scan(snapshot, table.names()), source))


def test_a_dataset_is_read_like_any_table():
    rows = [{"id": 2**60 + n, "name": None if n < 3 else "a"} for n in range(6)]
    dataset = ray.data.from_arrow([pa.Table.from_pylist(part) for part in (rows[:3], rows[3:])])
    assert sorted(read_rows(dataset), key=lambda row: row["id"]) == rows
    assert read_rows(dataset.filter(lambda row: False)) == []
