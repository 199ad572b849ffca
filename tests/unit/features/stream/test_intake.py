"""Files through the log: every row once, whatever interrupts it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.features.memory_log import MemoryLog
from tondo.features import Source
from tondo.features.erasures.erased_keys import ErasedKeys
from tondo.features.errors import BadInput, Conflict, Interrupted, Unavailable
from tondo.features.offline.ingest import open_rows
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.shuffle.buckets import assign_buckets
from tondo.features.stream import intake
from tondo.features.stream.intake import ORIGIN_FIELD, AppendResult, assign_partitions
from tondo.features.testing import ManualClock

SOURCE = Source("s", table="lake.s", stream="s", event_time="at", available_at="known",
                partitions=3, bucket_by="k",
                schema={"k": str, "x": float, "at": "time", "known": "time"})  # fmt: skip


def append_files(log: MemoryLog, files: Sequence[Path], folder: Path, **more: Any) -> AppendResult:
    """Opens the files and appends their rows."""
    _, opened, _ = open_rows(MemoryLake(), SOURCE, files)
    return intake.append_files(
        log, SOURCE, opened, folder, erased=ErasedKeys(SOURCE, MemoryLake()), **more
    )


class TornLog(MemoryLog):
    """Fails at the n-th append, before or after the rows are in."""

    def __init__(self, fails_at: int, is_after: bool, error=Unavailable) -> None:
        super().__init__(3, ManualClock())
        self.left, self.is_after, self.error = fails_at, is_after, error

    def append(self, partition: int, rows: Sequence[Mapping[str, Any]]) -> int:
        """Appends, unless it is time to fail."""
        self.left -= 1
        if self.left == 0 and not self.is_after:
            raise self.error("torn")
        end = super().append(partition, rows)
        if self.left == 0:
            raise self.error("torn")
        return end


def write(path: Path, count: int, start: int = 0) -> Path:
    """A Parquet file of so many rows, of a few keys."""
    rows = [
        {"k": f"k{i % 5}" if i % 7 else None, "x": i / 2 if i % 3 else None, "at": i, "known": None}
        for i in range(start, start + count)
    ]
    table = pa.Table.from_pylist(rows)
    at = table.column("at").cast(pa.timestamp("us", tz="UTC"))
    known = pa.nulls(count, pa.timestamp("us", tz="UTC"))
    columns = {"k": table.column("k"), "x": table.column("x").cast(pa.float64())}
    pq.write_table(pa.table({**columns, "at": at, "known": known}), path)
    return path


def rows_of(log: MemoryLog) -> list[list[tuple[Any, ...]]]:
    """What the log holds, by partition, in its order."""
    return [
        [(e.row["k"], e.row["x"], e.row["at"]) for e in log.read(partition, 0, 10_000)]
        for partition in range(log.partitions)
    ]


def test_rows_go_to_the_partition_of_their_key(tmp_path: Path) -> None:
    """In the order of the file, with times as µs, and nulls as they are."""
    log = MemoryLog(3, ManualClock())
    told: list[tuple[str, int, int]] = []
    done = append_files(log, [write(tmp_path / "a.parquet", 50)], tmp_path / "files",
                        progress=lambda *step: told.append(step))  # fmt: skip
    assert (done.rows, done.skipped, done.remarks) == (50, (), ())
    assert told[-1] == ("append s", 50, 50)
    for partition, rows in enumerate(rows_of(log)):
        assert [at for _, _, at in rows] == sorted(at for _, _, at in rows)
        for key, x, at in rows:
            assert assign_buckets(pa.table({"k": pa.array([key], pa.string())}), 3)[0] == partition
            assert x == (at / 2 if at % 3 else None)
    assert sum(map(len, rows_of(log))) == 50


def test_the_same_file_twice_is_nothing_to_do(tmp_path: Path) -> None:
    """By its bytes, whatever its name; ``again`` appends it once more."""
    log, path = MemoryLog(3, ManualClock()), write(tmp_path / "a.parquet", 20)
    append_files(log, [path], tmp_path / "files")
    moved = path.rename(tmp_path / "b.parquet")
    done = append_files(log, [moved], tmp_path / "files")
    assert (done.rows, done.skipped) == (0, (str(moved),))
    assert append_files(log, [moved], tmp_path / "files", again=True).rows == 20
    assert sum(map(len, rows_of(log))) == 40
    both = [moved, write(tmp_path / "c.parquet", 5, 100)]
    assert append_files(log, both, tmp_path / "files").skipped == (str(moved),)
    assert sum(map(len, rows_of(log))) == 45


@given(fails_at=st.integers(1, 14), is_after=st.booleans(), again=st.booleans())
def test_an_interrupted_file_is_finished_and_not_repeated(
    tmp_path_factory: pytest.TempPathFactory, fails_at: int, is_after: bool, again: bool
) -> None:
    """Wherever it stopped, and whatever others appended meanwhile."""
    folder = tmp_path_factory.mktemp("files")
    path = write(folder / "a.parquet", 60)
    calm, torn = MemoryLog(3, ManualClock()), TornLog(fails_at, is_after)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(intake, "_ROWS", 16)
        append_files(calm, [path], folder / "calm")
        with pytest.raises(Unavailable, match="torn"):  # noqa: PT012
            append_files(torn, [path], folder / "torn")
            append_files(torn, [path], folder / "torn", again=True)
        torn.left = 0
        for partition in range(3):
            torn.append(partition, [{"k": "other", "x": None, "at": -1}])
        append_files(torn, [path], folder / "torn", again=again)
        append_files(torn, [path], folder / "torn")
    mine = [[row for row in rows if row[0] != "other"] for rows in rows_of(torn)]
    times = len(mine[0]) // len(rows_of(calm)[0])
    assert mine == [rows * times for rows in rows_of(calm)]


@given(fails_at=st.integers(1, 24), is_after=st.booleans())
def test_a_load_continues_when_the_writer_moves(tmp_path_factory, fails_at, is_after):
    folder = tmp_path_factory.mktemp("files")
    paths = [write(folder / "a.parquet", 60), write(folder / "b.parquet", 40, 100)]
    calm, torn = MemoryLog(3, ManualClock()), TornLog(fails_at, is_after, Interrupted)
    counts = []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(intake, "_ROWS", 16)
        append_files(calm, paths, folder / "calm")
        result = append_files(
            torn, paths, folder / "torn", progress=lambda _, done, __: counts.append(done)
        )
    assert torn.left <= 0
    assert rows_of(torn) == rows_of(calm)
    assert result.rows == counts[-1] == 100
    assert counts == sorted(counts)


def test_a_load_gives_up_on_a_writer_that_keeps_stopping(tmp_path, monkeypatch):
    def stop(*_):
        raise Interrupted("stopped")

    log = MemoryLog(3, ManualClock())
    monkeypatch.setattr(log, "append", stop)
    with pytest.raises(Interrupted):
        append_files(log, [write(tmp_path / "a.parquet", 5)], tmp_path / "files")


def test_a_bad_file_keeps_all_out(tmp_path: Path) -> None:
    """Files are looked through before the first row is appended."""
    log, good = MemoryLog(3, ManualClock()), write(tmp_path / "a.parquet", 20)
    bad = tmp_path / "b.csv"
    bad.write_text("k,x,at,known\na,soon,1970-01-01T00:00Z,\n")
    with pytest.raises(BadInput, match="'soon' is not float"):
        append_files(log, [good, bad], tmp_path / "files")
    assert rows_of(log) == [[], [], []]
    assert append_files(log, [good], tmp_path / "files").rows == 20


def test_one_at_a_time(tmp_path: Path) -> None:
    """Two that append files at once would count one's rows as the other's."""
    log, path = MemoryLog(3, ManualClock()), write(tmp_path / "a.parquet", 20)

    def meanwhile(*step: Any) -> None:
        with pytest.raises(Conflict, match="another process"):
            append_files(log, [path], tmp_path / "files")

    append_files(log, [path], tmp_path / "files", progress=meanwhile)
    assert sum(map(len, rows_of(log))) == 20


def test_only_the_columns_of_the_source_are_appended(tmp_path: Path) -> None:
    """Each row also records its origin."""
    (tmp_path / "a.csv").write_text("k,x,at,known,gate\na,1,1970-01-01T00:00Z,,B7\n")
    log = MemoryLog(3, ManualClock())
    append_files(log, [tmp_path / "a.csv"], tmp_path / "files")
    (event,) = [event for p in range(3) for event in log.read(p, 0, 9)]
    assert set(event.row) == {*SOURCE.columns, ORIGIN_FIELD}


@pytest.mark.parametrize("event_id", ["id", ("id", "line")])
def test_twins_are_in_one_partition(event_id: str | tuple[str, ...]) -> None:
    """Whatever else changed from one report of an event to the next; others go by their key."""
    made = Source("t", table="lake.t", stream="t", event_time="at", event_id=event_id, partitions=7,
                  schema={"status": str, "id": str, "line": int, "at": "time"})  # fmt: skip
    states = ["new", "paid", "sent", "back"] * 5
    twins = pa.table({"status": states, "id": ["o1"] * 20, "line": [3] * 20, "at": range(20)})
    assert len({*assign_partitions(made, twins, 7)}) == 1
    nameless = twins.set_column(1, "id", pa.nulls(20, pa.string()))
    assert (
        assign_partitions(made, nameless, 7) == assign_buckets(twins.select(["status"]), 7).tolist()
    )


def test_a_source_without_a_bucket_is_placed_by_a_column_that_can_be() -> None:
    """By the first that is not a float."""
    made = Source("t", table="lake.t", stream="t", event_time="at", available_at="known",
                  partitions=3,
                  schema={"x": float, "n": int, "at": "time", "known": "time"})  # fmt: skip
    rows = pa.table({"x": [0.5] * 4, "n": [1, 2, 3, None], "at": [1, 2, 3, 4]})
    assert assign_partitions(made, rows, 3) == assign_buckets(rows.select(["n"]), 3).tolist()
    assert assign_partitions(made, rows, 1) == [0] * 4
