"""The id index agrees with the lake, reads each data file once, and survives damage."""

from __future__ import annotations

import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pytest

from tondo.features import Source
from tondo.features.batch.view_test import events_table
from tondo.features.errors import NotFound
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import Condition, source_table_spec
from tondo.features.online.provenance import Version
from tondo.features.stream import id_segments
from tondo.features.stream.id_index import IdIndex
from tondo.features.stream.id_segments import DamagedIndex, IdSegment, write_segment
from tondo.features.stream.ids import id_digests
from tondo.features.stream.tail_ids import TailIdCache, TailIds, remove_id_indexes

LATENESS = 50_000
IDS = [None, *(f"id-{number}" for number in range(1_500))]
DIGESTS = id_digests(pa.array(IDS))


def create_source(lateness: int) -> Source:
    """A bucketed source with event ids."""
    return Source("s", table="lake.s", stream="s", event_time="at", available_at="known",
                  event_id="id", lateness=lateness, bucket_by="k",
                  schema={"id": str, "k": str, "at": "time", "known": "time"})  # fmt: skip


SOURCE = create_source(LATENESS)


class Table:
    """A lake table with random events, and the folder of a checkpoint."""

    def __init__(self, folder: Path, seed: int = 0) -> None:
        self.lake, self.folder = IcebergLake(folder / "lake"), folder / "stream" / "s" / "0"
        self.lake.create(source_table_spec(SOURCE, buckets=3))
        self.rng = random.Random(seed)

    def append(self, count: int = 400) -> Version:
        """Adds events with repeated and null ids, some of them late."""
        rng = self.rng
        rows = [
            {"id": rng.choice(IDS) if n % 9 else None, "k": rng.choice("abcdefgh"),
             "at": 1_000 * rng.randrange(100), "known": 1_000 * rng.randrange(100)}
            for n in range(count)
        ]  # fmt: skip
        self.lake.append(SOURCE.table, events_table(SOURCE, rows))
        return self.version()

    def version(self) -> Version:
        """A version of the latest snapshot, with a random cut."""
        snapshot = self.lake.describe(SOURCE.table).snapshot
        return Version("v", 1, 1_000 * self.rng.randrange(60, 100), 1, snapshot)

    def restart(self) -> TailIdCache:
        """The cache of a worker that has just started."""
        return TailIdCache(self.lake, self.folder)

    def check(self, tail: TailIds, version: Version, lateness: int = LATENESS) -> None:
        """Compares a tail's ids with those of a scan."""
        rows = self.lake.scan(SOURCE.table, snapshot=version.snapshot)
        times = [rows[name].cast(pa.int64()).to_pylist() for name in ("at", "known")]
        ids = {
            event_id
            for event_id, at, known in zip(rows["id"].to_pylist(), *times, strict=True)
            if event_id and known < version.cut and known - at <= lateness
        }
        assert tail.contains(DIGESTS).tolist() == [event_id in ids for event_id in IDS]

    def segments(self) -> list[Path]:
        """The segment files of all indexes."""
        return list(self.folder.glob(".ids/*/*.ids"))


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(3))
def test_served_tails_match_the_lake_after_any_change(
    tmp_path: Path, seed: int, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Appends, replacements, compactions, erasures and restarts, in random order."""
    monkeypatch.setattr(id_segments, "_MERGE_RECORDS", 100)
    table = Table(tmp_path, seed)
    versions, cache = [table.append()], table.restart()
    steps = ["append", "append", "append", "replace", "compact", "erase", "restart"] * 2
    for step in table.rng.sample(steps, len(steps)):
        key = table.rng.choice("abcdefgh")
        if step == "append":
            table.append(table.rng.choice([1, 50, 400]))
        elif step == "replace":
            table.lake.replace(SOURCE.table, [Condition("k", "==", key)], [])
        elif step == "compact":
            table.lake.compact(SOURCE.table)
        elif step == "erase":
            table.lake.erase(SOURCE.table, ["k"], lambda rows, key=key: pc.equal(rows["k"], key))
        if step in ("erase", "restart"):
            cache = table.restart()
        versions = [versions[-1], table.version()]
        tails = [cache.open(SOURCE, version) for version in versions]
        cache.remove_unused()
        for tail, version in zip(tails, versions, strict=True):
            table.check(tail, version)
    assert "rebuilding" not in caplog.text


def test_indexed_data_files_are_never_read_again(tmp_path: Path) -> None:
    """Neither a restart nor a new version needs them."""
    table = Table(tmp_path)
    first, second = table.append(), table.append(20)
    table.restart().open(SOURCE, first)
    paths = [Path(file.path) for file in table.lake.files(SOURCE.table, snapshot=first.snapshot)]
    moved_paths = [path.rename(path.with_suffix(".moved")) for path in paths]
    cache = table.restart()
    tails = {version: cache.open(SOURCE, version) for version in (first, second)}
    for path in moved_paths:
        path.rename(path.with_suffix(".parquet"))
    for version, tail in tails.items():
        table.check(tail, version)


@pytest.mark.sampled
@pytest.mark.parametrize("pattern", ["manifest", "*.ids"])
@pytest.mark.parametrize(
    "damage",
    [lambda data: b"", lambda data: data[:-1], lambda data: data[:40] + bytes(8) + data[48:]],
    ids=["empty", "truncated", "overwritten"],
)
def test_a_damaged_index_is_rebuilt(
    tmp_path: Path, pattern: str, damage: Callable[[bytes], bytes], caplog: Any
) -> None:
    """For all open tails, with a warning."""
    table = Table(tmp_path)
    versions = [table.append(), table.append(20)]
    for version in versions:
        table.restart().open(SOURCE, version)
    for path in table.folder.glob(f".ids/*/{pattern}"):
        path.write_bytes(damage(path.read_bytes()))
    cache = table.restart()
    for version, tail in [(version, cache.open(SOURCE, version)) for version in versions]:
        table.check(tail, version)
    assert caplog.text.count("rebuilding the event id index") == 1


def test_a_damaged_segment_never_gives_a_wrong_result(tmp_path: Path) -> None:
    """A lookup verifies only a few pages, although its binary search reads others."""
    rng = np.random.default_rng(0)
    records = rng.integers(-(1 << 63), 1 << 63, (2_000, 4))
    path, failure_count = write_segment(tmp_path, [records]).path, 0
    content = path.read_bytes()
    for start in rng.integers(0, len(content) - 512, 200):
        path.write_bytes(content[:start] + rng.bytes(512) + content[start + 512 :])
        expected = rng.choice(records, 5)
        try:
            assert IdSegment(path, 2_000).find(expected[:, :2])[1].tolist() == expected.tolist()
        except DamagedIndex:
            failure_count += 1
    assert 0 < failure_count < 200


def test_many_additions_leave_few_segments(tmp_path: Path) -> None:
    """Every lookup searches all of them."""
    index = IdIndex(tmp_path)
    for number in range(63):
        index.add_files(np.full((1, 4), number))
    assert sorted(segment.size for segment in index.segments) == [1, 2, 4, 8, 16, 32]
    assert len(list(tmp_path.glob("*.ids"))) == 6


def test_indexes_of_old_definitions_and_retired_tails_are_removed(tmp_path: Path) -> None:
    """Another lateness selects other events, so it needs another index."""
    table = Table(tmp_path)
    version = table.append()
    table.restart().open(SOURCE, version)
    cache = table.restart()
    tail = cache.open(create_source(10_000), version)
    cache.remove_unused()
    assert len(table.segments()) == 1
    table.check(tail, version, 10_000)
    del tail
    cache.remove_unused()
    assert not table.segments()


def test_erasure_removes_only_the_indexes_of_its_table(tmp_path: Path) -> None:
    """Other tables' workers need not rebuild theirs."""
    table = Table(tmp_path)
    table.restart().open(SOURCE, table.append())
    remove_id_indexes(tmp_path / "stream", "lake.other")
    assert table.segments()
    remove_id_indexes(tmp_path / "stream", SOURCE.table)
    assert not table.segments()


def test_a_missing_snapshot_is_an_error(tmp_path: Path) -> None:
    """An empty tail would let duplicates count twice."""
    with pytest.raises(NotFound, match="no snapshot 7"):
        Table(tmp_path).restart().open(SOURCE, Version("v", 1, 0, 1, 7))
