"""Which data files are read to find known rows, and which rows count as equal."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest

from tondo.features import Source
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.sources import APPENDED_AT_COLUMN
from tondo.features.durations import DAY
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import OFFSET_COLUMN, source_table_spec
from tondo.features.offline.loading.known_rows import open_duplicate_checker
from tondo.features.offline.loading.repeats import match_stored_rows
from tondo.features.offline.memory import MemoryLake

SCHEMA = {"order": str, "price": float, "at": "time"}
SOURCE = Source("orders", table="lake.orders", event_time="at", event_id="order", schema=SCHEMA)


def of_day(day: int, *orders: str) -> Any:
    """Orders of one day, a second apart."""
    rows = [
        {"order": order, "price": 1.5, "at": day * DAY + second * 1_000_000}
        for second, order in enumerate(orders)
    ]
    return events_table(SOURCE, rows)


def test_only_files_of_the_same_time_are_read(tmp_path: Path) -> None:
    """Rows of the second day are compared although the files with other times and ids are gone."""
    lake = IcebergLake(tmp_path)
    lake.create(source_table_spec(SOURCE))
    for day in range(4):
        lake.append(SOURCE.table, of_day(day, f"{day}a", f"{day}b"))
    for file, least, _ in lake.ranges(SOURCE.table, "at"):
        if least != DAY:
            Path(file.path).unlink()
    with open_duplicate_checker(lake, SOURCE) as known:
        assert known.split(of_day(4, "4a"))[0].num_rows == 1
        assert known.split(of_day(1, "1a", "1c"))[0].column("order").to_pylist() == ["1c"]
        assert known.count == 1


@pytest.mark.parametrize("event_id", ["order", None])
def test_a_streamed_row_in_a_file(event_id: str | None) -> None:
    """With an id the file's row is added, because it was available earlier; else it is a repeat.

    The stream's row became available when the log appended it, that of the file when it happened.
    """
    source = Source("orders", table="lake.orders", stream="orders", event_time="at",
                    event_id=event_id, schema=SCHEMA)  # fmt: skip
    lake = MemoryLake()
    lake.create(source_table_spec(source))
    row = events_table(source, [{"order": "a", "price": 1.5, "at": 0}])
    appended = pa.array([7]).cast(pa.timestamp("us", "UTC"))
    streamed = row.set_column(3, APPENDED_AT_COLUMN, appended).append_column(
        OFFSET_COLUMN, pa.array([0])
    )
    lake.append(source.table, streamed)
    with open_duplicate_checker(lake, source) as known:
        assert known.split(row)[0].num_rows == 1
        assert known.count == 0
    repeats = match_stored_rows(lake, source, lambda _: [row], [*source.given_columns])[1]
    assert repeats.count == (0 if event_id else 1)
