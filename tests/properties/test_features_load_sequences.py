"""Sequences of loads give the rows that a simple model expects, or say why they do not."""

from __future__ import annotations

import shutil
import tempfile
from collections import Counter
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)

from tondo.features import Entity, FeatureView, Source, col, last
from tondo.features.algebra.fact_rows import deduplicate_facts
from tondo.features.algebra.view import valid_events
from tondo.features.definitions.facts import VALID_FROM_COLUMN
from tondo.features.durations import DAY, HOUR
from tondo.features.errors import BadInput
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.ingest import ALL_TIME, IngestReport, ingest, replace_range
from tondo.features.offline.memory import MemoryLake
from tondo.features.reading.format import Format
from tondo.features.testing import ManualClock

START = int(datetime(2025, 3, 1, tzinfo=UTC).timestamp()) * 1_000_000
OFFSETS = {"UTC": 0, "Asia/Tokyo": 9 * HOUR}
SCHEMA = {"id": str, "key": str, "value": int}


class Row(NamedTuple):
    """A row; of two with one id, the smaller one counts. ``at`` is in µs, or None if missing."""

    at: int | None
    key: str
    value: int
    id: str


@dataclass(frozen=True)
class File:
    """A file whose times are noon without a zone. Files with the same rows are equal."""

    rows: tuple[Row, ...]

    def text(self) -> str:
        """The file as CSV."""
        lines = ["id,key,value,at"]
        for at, key, value, id in self.rows:
            time = "" if at is None else f"{datetime.fromtimestamp(at / 1e6, UTC):%F %T}"
            lines.append(f"{id},{key},{value},{time}")
        return "\n".join([*lines, ""])


_TIMES = st.sampled_from([*(START + day * DAY + 12 * HOUR for day in (0, 0, 1, 1, 900)), None])
_ROWS = st.builds(Row, _TIMES, st.sampled_from("ab"), st.integers(1, 3), st.sampled_from("pqrs"))
FILES = st.lists(_ROWS, max_size=3).map(lambda rows: File(tuple(rows)))
CHOICES = st.lists(st.integers(0, 3), max_size=2)
"""The numbers of some files; none means the whole folder."""


class Loads(RuleBasedStateMachine):
    """Loads files of one folder into a table of events, of events with ids, or of facts."""

    def __init__(self, kind: str, is_on_disk: bool) -> None:
        super().__init__()
        self.kind, self.clock = kind, ManualClock(START + 30 * DAY)
        self.root = Path(tempfile.mkdtemp())
        self.folder = self.root / "files"
        self.folder.mkdir()
        self.lake = IcebergLake(self.root / "lake") if is_on_disk else MemoryLake(self.clock)
        self.source = Source("s", table="lake.s", schema=SCHEMA)
        if kind != "facts":
            self.source = Source(
                "s",
                table="lake.s",
                event_time="at",
                event_id="id" if kind == "ids" else None,
                schema={**SCHEMA, "at": "time"},
            )
        self.zone = "UTC"
        self.files: dict[Path, File] = {}
        self.loaded: set[File] = set()
        self.stored: list[Row] = []
        self.facts: dict[str, int] = {}
        self.overrides: dict[File, set[File]] = {}
        """For each file, those whose loads have changed or removed its rows since."""
        self.zones: dict[File, str] = {}

    def teardown(self) -> None:
        """Removes the files."""
        shutil.rmtree(self.root)

    @initialize(files=st.lists(FILES, min_size=2, max_size=3))
    def start(self, files: list[File]) -> None:
        """Writes the first files."""
        for number, file in enumerate(files):
            self.write(number, file)

    @rule(number=st.integers(0, 3), file=FILES)
    def write(self, number: int, file: File) -> None:
        """Adds or edits a file."""
        path = self.folder / f"{number}.csv"
        path.write_text(file.text())
        self.files[path] = file

    @precondition(lambda self: self.kind != "facts" and self.loaded)
    @rule(zone=st.sampled_from([*OFFSETS]))
    def change_options(self, zone: str) -> None:
        """Sets the zone in which later loads read times."""
        self.zone = zone

    @rule()
    def load_folder(self) -> None:
        """The most common command."""
        self.load([], again=False)

    @rule(numbers=CHOICES, again=st.sampled_from([False, False, False, True]))
    def load(self, numbers: list[int], again: bool) -> None:
        """Adds files, and then repeats the command, which must change nothing."""
        paths, files = self._chosen(numbers)
        report = ingest(self.lake, self.source, paths, again=again, **self._options())
        read = [file for path, file in files.items() if str(path) not in report.skipped]
        skipped = {*files.values()} - {*read}
        assert skipped <= self.loaded
        if not again and (self.kind != "facts" or not numbers or {*files.values()} - self.loaded):
            assert Counter(read) == Counter({*files.values()} - self.loaded)
        self._check_skipped(report, skipped, {*files.values()})
        self._add(report, read)
        assert ingest(self.lake, self.source, paths, **self._options()).nothing_to_do

    @rule(numbers=CHOICES, day=st.sampled_from([None, 0, 1]))
    def correct(self, numbers: list[int], day: int | None) -> None:
        """Replaces a day or all rows; a refusal must leave the table as it was."""
        paths, files = self._chosen(numbers)
        span = ALL_TIME if day is None else (START + day * DAY, START + (day + 1) * DAY)
        read = [*dict.fromkeys(files.values())]
        valid = self._valid(read)
        old = [row for row in self.stored if day is None or span[0] <= (row.at or 0) < span[1]]
        is_wrong = day is not None and (
            self.kind == "facts" or any(not span[0] <= row.at < span[1] for row in valid)
        )
        try:
            report = replace_range(self.lake, self.source, paths, span, **self._options())
        except BadInput:
            has_rejects = len(valid) < sum(len(file.rows) for file in read)
            assert is_wrong or (old and (has_rejects or not valid or self.kind == "ids"))
            return
        assert not is_wrong
        assert (report.replaced, report.rows) == (len(old), len(valid))
        self._account(report, read)
        self.stored = [row for row in self.stored if row not in old] + valid
        self.facts = {}
        if old or valid:  # otherwise there is no snapshot that could record the files
            self._record(read, valid, lambda row: day is None or row in old)

    def _add(self, report: IngestReport, read: list[File]) -> None:
        self._account(report, read)
        valid = added = self._valid(read)
        if self.kind == "ids":
            ids = {row.id for row in self.stored}
            differing = [row for row in valid if row.id in ids and row not in self.stored]
            added = [row for row in valid if row.id not in ids]
            assert report.conflicting == len(differing)
            assert not differing or "from the stored row" in " ".join(map(str, report.remarks))
        assert report.rows == len(added)
        self.stored += added
        keys = {row.key for row in added} if self.kind == "facts" else set()
        self._record(read, added, lambda row: row.key in keys)

    def _record(self, read: list[File], added: list[Row], is_overridden) -> None:
        for file in self.loaded:
            if any(map(is_overridden, self._valid([file], self.zones[file]))):
                self.overrides[file] |= {*read}
        for file in read:
            self.overrides[file], self.zones[file] = set(), self.zone
        self.loaded |= {*read}
        self.facts |= {row.key: row.value for row in sorted(added, key=lambda row: row.value)}

    def _account(self, report: IngestReport, read: list[File]) -> None:
        """Every row of the files that were read is in exactly one count."""
        counts = (report.rows, report.known, report.conflicting, report.refused, report.malformed)
        assert sum(counts) == sum(len(file.rows) for file in read)

    def _check_skipped(self, report: IngestReport, skipped: set[File], files: set[File]) -> None:
        """A skipped file is in the table as it would be read now, or the load says otherwise."""
        remarks = " ".join(map(str, report.remarks))
        for file in skipped:
            if self._valid([file]) and self.overrides[file] - files:
                assert "loaded before, but" in remarks
            if self._valid([file]) and self.zones[file] != self.zone:
                assert "different options" in remarks or "loaded before" in remarks

    def _chosen(self, numbers: list[int]) -> tuple[list[Path], dict[Path, File]]:
        paths = sorted(self.files)
        chosen = [paths[number % len(paths)] for number in numbers]
        return chosen or [self.folder], {path: self.files[path] for path in chosen or paths}

    def _options(self) -> dict[str, object]:
        self.clock.advance(HOUR)
        return {"clock": self.clock, "format": Format(times=self.zone)}

    def _valid(self, files: list[File], zone: str | None = None) -> list[Row]:
        rows = [row for file in files for row in file.rows]
        if self.kind == "facts":
            return rows
        timely = [row for row in rows if row.at is not None and row.at < self.clock.now()]
        return [row._replace(at=row.at - OFFSETS[zone or self.zone]) for row in timely]

    @invariant()
    def table_equals_the_model(self) -> None:
        """The rows that features count are those of the model."""
        if "lake.s" not in self.lake.tables():
            return
        table = self.lake.scan("lake.s")
        assert table.num_rows == len(self.stored)
        if self.kind == "facts":
            entity, features = Entity("e", key="key"), {"value": last(col("value"))}
            view = FeatureView("v", entity=entity, source=self.source, features=features)
            rows = deduplicate_facts(table.drop_columns("id"), _without_id(view)).sort_by(
                VALID_FROM_COLUMN
            )
            assert {row["key"]: row["value"] for row in rows.to_pylist()} == self.facts
            return
        expected = self.stored
        if self.kind == "ids":
            expected = [*{row.id: row for row in sorted(expected, reverse=True)}.values()]
        rows = valid_events(table, self.source).to_pylist()
        actual = [Row(int(r["at"].timestamp() * 1e6), r["key"], r["value"], r["id"]) for r in rows]
        assert sorted(actual) == sorted(expected)


def _without_id(view: FeatureView) -> FeatureView:
    source = Source("s", table="lake.s", schema={"key": str, "value": int})
    return replace(view, source=source)


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["events", "ids", "facts"])
@pytest.mark.parametrize("is_on_disk", [False, True])
@pytest.mark.hypothesis
def test_loads_agree_with_the_model_or_say_so(kind: str, is_on_disk: bool) -> None:
    """Files, folders, repeats, edits, corrections and changed options, in any order."""
    examples = max(2, settings().max_examples // 5) if is_on_disk else settings().max_examples
    limits = settings(max_examples=examples, stateful_step_count=14)
    run_state_machine_as_test(lambda: Loads(kind, is_on_disk), settings=limits)


@pytest.mark.parametrize("is_correction", [False, True])
def test_a_file_that_is_named_twice_is_read_once(is_correction: bool) -> None:
    """So is a copy of it, whether the rows are added or replace others."""
    loads = Loads("events", is_on_disk=False)
    loads.start([File((Row(START, "a", 1, "p"),))] * 2)
    for numbers in ([1, 1], [0, 1]):
        loads.correct(numbers, None) if is_correction else loads.load(numbers, again=False)
        assert loads.lake.describe("lake.s").rows == 1
    loads.teardown()


def test_a_growing_folder_of_facts_keeps_its_latest_values() -> None:
    """Its older file is not loaded again, until it is loaded alone."""
    loads = Loads("facts", is_on_disk=False)
    for number in (1, 2):
        loads.write(number, File((Row(None, "a", number, "p"),)))
        loads.load_folder()
    for numbers, value in (([], 2), ([], 2), ([0], 1), ([1], 2)):
        loads.load(numbers, again=False)
        loads.table_equals_the_model()
        assert loads.facts == {"a": value}
    loads.teardown()


def test_a_new_file_of_facts_with_old_content_is_not_skipped_silently() -> None:
    """A value that returns gives a file with the bytes of an earlier one."""
    loads = Loads("facts", is_on_disk=False)
    for number, value in enumerate((1, 2, 1)):
        loads.write(number, File((Row(None, "a", value, "p"),)))
        report = ingest(loads.lake, loads.source, [loads.folder])
        assert any("--again" in str(remark) for remark in report.remarks) == (number == 2)
    loads.teardown()
