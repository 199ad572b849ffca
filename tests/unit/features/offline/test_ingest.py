"""Files into the lake: what enters, what is refused, and what is said about it."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from operator import itemgetter
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.csv as csv
import pyarrow.parquet as pq
import pytest

from tondo.features import Source
from tondo.features.durations import DAY, MINUTE
from tondo.features.errors import BadInput, NotFound, TondoError
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.ingest import IngestReport, ingest
from tondo.features.offline.lake import OFFSET_COLUMN, PARTITION_COLUMN, Lake
from tondo.features.offline.memory import MemoryLake
from tondo.features.testing import ManualClock

NOW = datetime(2026, 1, 1, tzinfo=UTC)
CLOCK = ManualClock(int(NOW.timestamp()) * 1_000_000)
LANDINGS = Source(
    "landings",
    table="lake.landings",
    event_time="landed_at",
    available_at="reported_at",
    bucket_by="carrier",
    schema={
        "carrier": str,
        "delay": float,
        "seats": int,
        "diverted": bool,
        "landed_at": datetime,
        "reported_at": datetime,
    },
)
ROW = {
    "carrier": "AA",
    "delay": 1.5,
    "seats": 100,
    "diverted": False,
    "landed_at": NOW - timedelta(hours=2),
    "reported_at": NOW - timedelta(hours=1),
}


@pytest.fixture(params=["memory"])
def lake(request: pytest.FixtureRequest, tmp_path: Path) -> Lake:
    """An empty lake, in memory if a test does not say otherwise."""
    return MemoryLake() if request.param == "memory" else IcebergLake(tmp_path / "lake")


in_both_lakes = pytest.mark.parametrize("lake", ["memory", "iceberg"], indirect=True)


def take(lake: Lake, *paths: Path, source: Source = LANDINGS, **more: Any) -> IngestReport:
    """Ingests by a clock that stands still."""
    return ingest(lake, source, list(paths), clock=CLOCK, **more)


def rows_of(*changes: dict[str, Any]) -> list[dict[str, Any]]:
    """The example's row, once for each set of changes."""
    return [ROW | change for change in changes]


def write_parquet(path: Path, rows: list[dict[str, Any]]) -> Path:
    """The rows as a Parquet file."""
    pq.write_table(pa.Table.from_pylist(rows), path)
    return path


def write_csv(path: Path, rows: list[dict[str, Any]]) -> Path:
    """The rows as a CSV file."""
    csv.write_csv(pa.Table.from_pylist(rows), path)
    return path


def write_ndjson(path: Path, rows: list[dict[str, Any]]) -> Path:
    """The rows as NDJSON."""
    path.write_text("".join(json.dumps(row, default=str) + "\n" for row in rows))
    return path


WRITERS: dict[str, Callable[[Path, list[dict[str, Any]]], Path]] = {
    "parquet": write_parquet,
    "csv": write_csv,
    "ndjson": write_ndjson,
}


@in_both_lakes
@pytest.mark.parametrize("kind", WRITERS)
def test_every_kind_of_file_gives_the_same_rows(lake: Lake, tmp_path: Path, kind: str) -> None:
    """Parquet, CSV and NDJSON bring the same values and nulls, and no log position."""
    rows = rows_of(
        {}, {"carrier": None, "delay": None, "seats": 7}, {"diverted": True, "seats": -(2**62)}
    )
    report = take(lake, WRITERS[kind](tmp_path / f"events.{kind}", rows))
    found = lake.scan("lake.landings").to_pylist()
    assert (report.rows, report.refused, report.malformed) == (3, 0, 0)
    assert report.snapshot == lake.describe("lake.landings").snapshot
    expected = [row | {PARTITION_COLUMN: None, OFFSET_COLUMN: None} for row in rows]
    assert sorted(found, key=itemgetter("seats")) == sorted(expected, key=itemgetter("seats"))


@in_both_lakes
def test_the_same_file_twice_is_nothing_to_do(lake: Lake, tmp_path: Path) -> None:
    """A file is known by its bytes, whatever its name; ``again`` takes it in once more."""
    path = write_csv(tmp_path / "events.csv", rows_of({}))
    first = take(lake, path)
    second = take(lake, path.rename(tmp_path / "other.csv"))
    assert (second.nothing_to_do, second.rows, second.snapshot) == (True, 0, first.snapshot)
    assert second.skipped == (str(tmp_path / "other.csv"),)
    assert lake.describe("lake.landings").rows == 1
    assert take(lake, tmp_path / "other.csv", again=True).rows == 1
    assert lake.describe("lake.landings").rows == 2


def test_only_the_files_that_are_new_are_read(lake: Lake, tmp_path: Path) -> None:
    """Of several files those already there are skipped, and the rest is one snapshot."""
    known = write_csv(tmp_path / "known.csv", rows_of({}))
    take(lake, known)
    fresh = write_parquet(tmp_path / "fresh.parquet", rows_of({"carrier": "UA"}))
    twin = tmp_path / "twin.parquet"
    twin.write_bytes(fresh.read_bytes())
    report = take(lake, known, fresh, twin)
    assert (report.rows, report.nothing_to_do) == (1, False)
    assert len(report.skipped) == 2
    assert take(lake, known, fresh).nothing_to_do


@in_both_lakes
@pytest.mark.parametrize("event_id", [None, "carrier", ("carrier", "landed_at")])
def test_rows_of_overlapping_files_are_told(
    lake: Lake, tmp_path: Path, event_id: str | tuple[str, ...] | None
) -> None:
    """With an event id they are left out; without one, equal rows are separate events."""
    source = replace(LANDINGS, event_id=event_id)
    may = rows_of({"carrier": "AA"}, {"carrier": "UA"})
    take(lake, write_csv(tmp_path / "may.csv", may), source=source)
    june = write_parquet(tmp_path / "june.parquet", [may[1], *rows_of({"carrier": "DL"})])
    report = take(lake, june, source=source)
    expected = (2, 0) if event_id is None else (1, 1)
    assert (report.rows, report.known) == expected
    assert lake.describe("lake.landings").rows == 2 + report.rows
    assert take(lake, june, source=source, again=True).rows == (0 if event_id else 2)


@in_both_lakes
def test_one_bad_file_keeps_all_out(lake: Lake, tmp_path: Path) -> None:
    """Several files are one commit: a broken one means that none of them entered."""
    good = write_csv(tmp_path / "good.csv", rows_of({}))
    bad = write_csv(tmp_path / "bad.csv", rows_of({"delay": "soon"}))
    with pytest.raises(BadInput, match=r"bad\.csv, column 'delay', row 1: 'soon' is not float"):
        take(lake, good, bad)
    assert lake.describe("lake.landings").rows == 0
    assert take(lake, good).rows == 1


def test_rows_from_the_future_are_refused_and_counted(lake: Lake, tmp_path: Path) -> None:
    """More than a day ahead is refused row by row; a day, and any event time ahead, is not."""
    day = NOW + timedelta(days=1)
    rows = rows_of(
        {"reported_at": day},
        {"reported_at": day + timedelta(microseconds=1)},
        {"landed_at": NOW + timedelta(days=300)},
    )
    report = take(lake, write_parquet(tmp_path / "events.parquet", rows))
    assert (report.rows, report.refused, report.malformed) == (2, 1, 0)


@pytest.mark.parametrize(
    ("tolerance", "reason"),
    [
        (DAY, "reported_at is more than 1d in the future"),
        (90 * MINUTE, "reported_at is more than 90min in the future"),
        (0, "reported_at is in the future"),
    ],
)
def test_the_reason_names_the_tolerance(
    lake: Lake, tmp_path: Path, tolerance: int, reason: str
) -> None:
    """A dead letter says what its time was compared with, whatever that is set to."""
    rows = rows_of({"reported_at": NOW + timedelta(days=2)})
    take(lake, write_csv(tmp_path / "events.csv", rows), future_tolerance=tolerance)
    letters = lake.scan("lake.landings_dead_letters")
    assert letters.column("__reason").to_pylist() == [reason]


@in_both_lakes
def test_rows_without_a_time_become_dead_letters(lake: Lake, tmp_path: Path) -> None:
    """Rows that cannot be placed in time are kept aside with their reason and file."""
    rows = rows_of({}, {"landed_at": None}, {"reported_at": None, "carrier": "UA"})
    path = write_csv(tmp_path / "events.csv", rows)
    report = take(lake, path)
    assert (report.rows, report.refused, report.malformed) == (1, 0, 2)
    letters = lake.scan("lake.landings_dead_letters")
    assert sorted(letters.column("__reason").to_pylist()) == ["no landed_at", "no reported_at"]
    assert set(letters.column("__file").to_pylist()) == {"events.csv"}
    assert take(lake, path).nothing_to_do
    assert lake.describe("lake.landings_dead_letters").rows == 2


def test_no_dead_letters_make_no_table(lake: Lake, tmp_path: Path) -> None:
    """A clean file leaves no empty dead-letter table behind."""
    take(lake, write_csv(tmp_path / "events.csv", rows_of({})))
    assert lake.tables() == ["lake.landings"]


def test_missing_columns_are_told_with_the_nearest(lake: Lake, tmp_path: Path) -> None:
    """A misspelt column is refused, with what was probably meant."""
    rows = [{("carier" if k == "carrier" else k): v for k, v in ROW.items()}]
    with pytest.raises(BadInput, match="no column 'carrier'") as error:
        take(lake, write_csv(tmp_path / "events.csv", rows))
    assert "carier" in error.value.hint


def test_rows_of_json_may_leave_out_what_is_null(lake: Lake, tmp_path: Path) -> None:
    """Exporters do, in the first rows or in all; but a row has its times."""
    first, second = rows_of({}, {})
    del first["seats"], first["carrier"], second["seats"]
    write_ndjson(tmp_path / "a.ndjson", [first, second])
    assert take(lake, tmp_path / "a.ndjson").rows == 2
    del first["landed_at"]
    write_ndjson(tmp_path / "b.ndjson", [first])
    with pytest.raises(BadInput, match="no column 'landed_at'"):
        take(lake, tmp_path / "b.ndjson")


def test_texts_of_several_lines_may_lie_anywhere(
    lake: Lake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A file is read in blocks, which end wherever they end."""
    monkeypatch.setattr("tondo.features.reading.delimited._BLOCK_BYTES", 1_000)
    rows = rows_of(*({"carrier": f'one, "{n}"\ntwo,\nthree'} for n in range(200)))
    write_csv(tmp_path / "a.csv", rows)
    assert take(lake, tmp_path / "a.csv").rows == 200
    found = lake.scan("lake.landings").column("carrier").to_pylist()
    assert sorted(found) == sorted(row["carrier"] for row in rows)


def test_unknown_columns_are_ignored_and_reported(lake: Lake, tmp_path: Path) -> None:
    """Columns that the source does not declare do no harm and are named in the report."""
    report = take(lake, write_csv(tmp_path / "events.csv", rows_of({"gate": "B7"})))
    assert report.ignored == ("gate",)
    assert "gate" not in lake.describe("lake.landings").schema.names


@pytest.mark.parametrize(
    ("name", "content", "error", "told"),
    [
        ("events.parquet", b"PAR1 and then nothing", BadInput, "cannot be read as Parquet"),
        ("events.csv", b"", BadInput, "events.csv is empty"),
        ("events.csv", b"seats,seats\n1,2\n", BadInput, "two columns named 'seats'"),
        ("events.ndjson", b'{"carrier": "AA"}\n{oops\n', BadInput, "line 2: invalid JSON"),
        ("events.ndjson", b"1\n", BadInput, "line 1: expected a JSON object"),
        ("events.json", b"[{}, 1]\n", BadInput, "object 2: expected a JSON object"),
    ],
)
def test_files_that_are_no_such_files_are_refused(
    lake: Lake, tmp_path: Path, name: str, content: bytes, error: type[TondoError], told: str
) -> None:
    """Damaged, empty or strange files are an error with a reason, never a stack trace."""
    (tmp_path / name).write_bytes(content)
    with pytest.raises(error, match=told):
        take(lake, tmp_path / name)


def test_files_without_rows_add_none(lake: Lake, tmp_path: Path) -> None:
    """An hour in which nothing happened is no damaged file."""
    (tmp_path / "head.csv").write_text(",".join(ROW) + "\n")
    (tmp_path / "empty.ndjson").touch()
    assert take(lake, tmp_path / "head.csv", tmp_path / "empty.ndjson").rows == 0


def test_a_missing_file_is_not_found(lake: Lake, tmp_path: Path) -> None:
    """The hint for a missing path says where to look; a folder must have files that can be read."""
    with pytest.raises(NotFound, match=r"nowhere\.csv") as error:
        take(lake, tmp_path / "nowhere.csv")
    assert str(tmp_path) in error.value.hint
    (tmp_path / "empty").mkdir()
    with pytest.raises(BadInput, match="no files found in"):
        take(lake, tmp_path / "empty")
    (tmp_path / "empty" / "notes.md").touch()
    with pytest.raises(BadInput, match=r"notes\.md cannot be read"):
        take(lake, tmp_path / "empty")
    with pytest.raises(BadInput, match="no file"):
        take(lake)


def test_empty_text_and_missing_text_differ(lake: Lake, tmp_path: Path) -> None:
    """In CSV an empty field is null and a quoted empty field is an empty text."""
    head = ",".join(ROW)
    rest = "1,1,true,2025-12-31T00:00Z,2025-12-31T00:00Z"
    (tmp_path / "a.csv").write_text(f'{head}\n"",{rest}\n,{rest}\n')
    take(lake, tmp_path / "a.csv")
    assert set(lake.scan("lake.landings").column("carrier").to_pylist()) == {"", None}


def test_progress_is_told(lake: Lake, tmp_path: Path) -> None:
    """Whoever asks is told how many rows are in, of how many."""
    told: list[tuple[str, int, int]] = []
    path = write_parquet(tmp_path / "a.parquet", rows_of({}, {}))
    take(lake, path, progress=lambda *step: told.append(step))
    assert told == [("ingest landings", 2, 2)]


def test_a_single_time_that_is_missing_is_a_dead_letter_too(lake: Lake, tmp_path: Path) -> None:
    """For a source whose events are known once they happen."""
    source = Source(
        "landings", table="lake.landings", event_time="at", schema={"at": datetime, "n": int}
    )
    file = tmp_path / "rows.csv"
    file.write_text("at,n\n2025-01-01T00:00:00Z,1\n,2\n")
    assert take(lake, file, source=source).malformed == 1
    assert lake.scan("lake.landings_dead_letters")["__reason"].to_pylist() == ["no at"]
