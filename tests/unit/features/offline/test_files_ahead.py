"""Files on an object storage are read ahead, and come in their order all the same."""

from __future__ import annotations

import threading
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tondo.features import Source
from tondo.features.offline.tables import event_files
from tondo.features.offline.tables.event_files import EventFile, group_files, iter_file_tables
from tondo.features.system import lake_files

SOURCE = Source("s", table="lake.s", event_time="at", schema={"n": int, "at": "time"})
ROWS = 3


@pytest.fixture
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[EventFile]:
    """Twenty files, which seem to be elsewhere."""
    monkeypatch.setattr(lake_files, "is_local", lambda path: False)
    made = []
    for number in range(20):
        path, first = tmp_path / f"{number}.parquet", ROWS * number
        pq.write_table(pa.table({"n": range(first, first + ROWS)}), path)
        made.append(EventFile(str(path), ROWS, first=first))
    return made


def test_rows_come_in_order_while_others_are_on_their_way(
    files: list[EventFile], monkeypatch: pytest.MonkeyPatch
) -> None:
    """No file is read before there is room for it."""
    together = threading.Barrier(lake_files._MAX_CONCURRENT_READS, timeout=20)
    read, begun = event_files._read_file, []

    def watched(file: EventFile, *more: Any) -> pa.Table:
        begun.append(file.path)
        if len(begun) <= lake_files._MAX_CONCURRENT_READS:
            together.wait()
        return read(file, *more)

    monkeypatch.setattr(event_files, "_read_file", watched)
    coming = iter_file_tables(files, SOURCE, ["n"])
    assert next(coming).column("n").to_pylist() == [0, 1, 2]
    assert len(begun) == lake_files._MAX_CONCURRENT_READS
    assert pa.concat_tables(coming).column("n").to_pylist() == [*range(3, 60)]


def test_a_file_that_is_gone_is_an_error(files: list[EventFile]) -> None:
    """After the rows of those before it."""
    Path(files[2].path).unlink()
    coming = iter_file_tables(files, SOURCE, ["n"])
    assert [next(coming).num_rows for _ in range(2)] == [ROWS, ROWS]
    with pytest.raises(FileNotFoundError):
        next(coming)


def test_small_files_are_read_together(files: list[EventFile]) -> None:
    """Up to a number of rows, and a large one alone."""
    sizes = [9, 400_000, 99_000, 2_000, 900_000, 1]
    groups = group_files([EventFile("", size) for size in sizes], 500_000)
    assert [[file.rows for file in group] for group in groups] == [
        [9, 400_000, 99_000],
        [2_000],
        [900_000],
        [1],
    ]


def test_long_texts_make_smaller_groups_although_their_files_are_small(tmp_path):
    columns = {"short": pa.repeat("a", 60_000), "long": pa.repeat("a" * 500, 60_000)}
    pq.write_table(pa.table(columns), path := tmp_path / "rows.parquet")
    files = [EventFile(str(path), 60_000)] * 6
    for name, sizes in (("short", [6]), ("long", [2, 2, 2])):
        groups = event_files.group_event_files(files, [name, "added later"], 500_000)
        assert [*map(len, groups)] == sizes
