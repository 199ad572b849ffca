"""Joins in many small tasks keep reading bucketed tables in place."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.features.oracle import joined
from tondo.features import Entity, FeatureView, Library, Source, col, count, last, resolve
from tondo.features.batch.view_test import events_table
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.iceberg.tables import iceberg_bucket
from tondo.features.offline.join import join_local
from tondo.features.offline.joining import staged_join
from tondo.features.offline.joining.external_events import write_files
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.tables.event_files import EventFiles

CHANGES = Source(
    "changes",
    table="lake.changes",
    event_time="t",
    schema={"item": int, "t": "time", "price": float},
)
PRICES = FeatureView(
    "prices",
    entity=Entity("item", key="item", type=int),
    source=CHANGES,
    features={"price": last(col("price"))},
)
CLICKS = Source(
    "clicks",
    table="lake.clicks",
    event_time="t",
    event_id="id",
    bucket_by="user",
    joins=[PRICES],
    schema={"id": int, "user": int, "item": int, "t": "time"},
)
TASTE = FeatureView(
    "taste",
    entity=Entity("user", key="user", type=int),
    source=CLICKS,
    features={"price": last(col("prices__price")), "clicks": count()},
)
PLAN = resolve(Library.from_definitions([TASTE]), "taste:*")


@pytest.mark.parametrize(
    ("bucket_by", "table_buckets", "initial", "expected"),
    [("user", 16, 2, 16), ("user", 12, 2, 4), ("item", 4, 2, 32), ("user", 16, 64, 64)],
)
def test_more_buckets_never_force_an_exchange(
    bucket_by: str, table_buckets: int, initial: int, expected: int
) -> None:
    """The count stops at the highest power of two that divides the table's, and never falls."""
    sources = {"clicks": EventFiles((), bucket_by, table_buckets)}
    assert staged_join.refine_bucket_count(initial, 10**7, PLAN, sources) == expected


def test_a_joined_source_keeps_its_buckets(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its rows are not exchanged again, and repeated ids in different buckets still count once."""
    monkeypatch.setattr(staged_join, "_SMALL_TASK_ROWS", 10)
    events = {
        "changes": [{"item": n % 5, "t": 3 * n, "price": n / 3} for n in range(20)],
        "clicks": [
            {"id": n % 50, "user": n % 13 or None, "item": n % 6, "t": n} for n in range(60)
        ],
    }
    lake, out, stages = IcebergLake(tmp_path / "lake"), tmp_path / "out.parquet", set()
    for source in (CHANGES, CLICKS):
        lake.create(source_table_spec(source))
        lake.append(source.table, events_table(source, events[source.name]))
    rows = [{"user": n % 14, "t": 3 * n} for n in range(28)]
    spine = pa.Table.from_pylist(
        rows, pa.schema({"user": pa.int64(), "t": pa.timestamp("us", "UTC")})
    )
    join_local(
        PLAN,
        lake,
        spine,
        out,
        time_column="t",
        always_staged=True,
        progress=lambda stage, *_: stages.add(stage),
    )
    result = pq.read_table(out).drop_columns(["user", "t"])
    assert result.to_pylist() == [joined(PLAN, events, row, row["t"]) for row in rows]
    assert "join exchange spine" in stages
    assert "join exchange events" not in stages


def test_unordered_rows_are_written_by_bucket(tmp_path: Path) -> None:
    """A batch is written to one file per bucket, whatever the order of its rows."""
    files = write_files([pa.table({"key": np.arange(100)})], str(tmp_path), "key", 4).files
    keys = [pq.read_table(file.path)["key"].combine_chunks() for file in files]
    assert [file.bucket for file in files] == [0, 1, 2, 3]
    assert [set(iceberg_bucket(part, 4).to_pylist()) for part in keys] == [{0}, {1}, {2}, {3}]
    assert sorted(pa.concat_arrays(keys).to_pylist()) == list(range(100))
