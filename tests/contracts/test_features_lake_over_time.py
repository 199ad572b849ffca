"""What every lake promises about its past: what it was when, what stays of it, and what goes."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pyarrow as pa
import pytest

from tondo.features.durations import DAY, HOUR
from tondo.features.errors import Conflict, NotFound
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import MARK_PREFIX, Condition, TableSpec
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.tables.maintenance import (
    MaintainedLake,
    Retention,
    RetentionPlan,
    RetentionRules,
    maintain_table,
    plan_retention,
)
from tondo.features.testing import ManualClock

SCHEMA = pa.schema([("key", pa.string()), ("n", pa.int64()), ("x", pa.float64())])
TABLE = TableSpec("lake.t", SCHEMA, "key", 4, ("key", "n"))
START = 20_000 * DAY
RETENTION = Retention(snapshots=DAY, days=30 * DAY)


@pytest.fixture
def clock() -> ManualClock:
    """The lake's clock, at the beginning of a day."""
    return ManualClock(START)


@pytest.fixture(params=["memory", "iceberg", pytest.param("servers", marks=pytest.mark.thorough)])
def lake(request: pytest.FixtureRequest, tmp_path: Path, clock: ManualClock) -> MaintainedLake:
    """Each implementation in turn, with one empty table."""
    made: dict[str, Callable[[], MaintainedLake]] = {
        "memory": lambda: MemoryLake(clock),
        "iceberg": lambda: IcebergLake(tmp_path / "lake", clock),
        "servers": lambda: IcebergLake(request.getfixturevalue("place_on_servers"), clock),
    }
    lake = made[request.param]()
    lake.create(TABLE)
    return lake


def rows(*numbers: int) -> pa.Table:
    """A row for each number; keys repeat, some values are NaN and some null."""
    values = [None if n % 5 == 0 else float("nan") if n % 5 == 1 else n / 7 for n in numbers]
    keys = [None if n % 11 == 10 else f"k{n % 3}" for n in numbers]
    return pa.table({"key": keys, "n": list(numbers), "x": values}, schema=SCHEMA)


def numbers(lake: MaintainedLake, snapshot: int | None = None) -> list[int]:
    """The numbers of a snapshot's rows."""
    return sorted(lake.scan(TABLE.name, columns=["n"], snapshot=snapshot)["n"].to_pylist())


def let_go(lake: MaintainedLake, now: int, needed: tuple[int, ...] = ()) -> None:
    """Applies the retention rules as of a time."""
    lake.retain(
        TABLE.name, plan_retention(lake.history(TABLE.name), RETENTION, needed, now), now - DAY
    )


def test_a_table_is_found_as_it_was(lake: MaintainedLake, clock: ManualClock) -> None:
    """At any moment the latest snapshot of then; before the first there was nothing."""
    assert lake.history(TABLE.name).as_of(clock.now()) == 0
    made = []
    for number in range(3):
        made.append(lake.append(TABLE.name, rows(number)))
        clock.advance(HOUR)
    history = lake.history(TABLE.name)
    assert [snapshot.id for snapshot in history.snapshots] == made
    assert [snapshot.rows for snapshot in history.snapshots] == [1, 2, 3]
    assert history.as_of(START - 1) == 0
    assert history.as_of(START) == history.as_of(START + HOUR - 1) == made[0]
    assert history.as_of(START + HOUR) == made[1]
    assert history.as_of(START + 99 * DAY) == made[2]


def test_the_last_snapshot_of_each_day_stays(lake: MaintainedLake, clock: ManualClock) -> None:
    """Under a tag; the others go, and are then refused instead of guessed."""
    made = []
    for number in range(9):
        made.append(lake.append(TABLE.name, rows(number)))
        clock.advance(8 * HOUR)
    let_go(lake, clock.now() + 2 * DAY)
    history = lake.history(TABLE.name)
    days = [snapshot.id for snapshot in history.snapshots]
    assert days == made[2::3]
    assert [snapshot.tags for snapshot in history.snapshots] == [
        ("2024-10-04",),
        ("2024-10-05",),
        ("2024-10-06",),
    ]
    assert numbers(lake, made[5]) == list(range(6))
    assert history.as_of(START - 1) == 0
    assert history.as_of(START + DAY - 1) == made[2]
    with pytest.raises(NotFound, match="from that time was removed") as error:
        history.as_of(START + DAY)
    assert "2024-10-04 to 2024-10-06" in error.value.hint
    with pytest.raises(NotFound, match="no snapshot"):
        lake.scan(TABLE.name, snapshot=made[0])


def test_days_go_when_their_time_has_come(lake: MaintainedLake, clock: ManualClock) -> None:
    """Tags are removed with their snapshots; the latest snapshot always stays."""
    for number in range(4):
        lake.append(TABLE.name, rows(number))
        clock.advance(DAY)
    let_go(lake, START + 32 * DAY)
    assert [s.tags for s in lake.history(TABLE.name).snapshots] == [
        ("2024-10-06",),
        ("2024-10-07",),
    ]
    let_go(lake, START + 99 * DAY)
    (left,) = lake.history(TABLE.name).snapshots
    assert (left.rows, left.tags, left.until) == (4, ("2024-10-07",), None)
    assert numbers(lake) == [0, 1, 2, 3]


def test_what_somebody_needs_or_reads_stays(lake: MaintainedLake, clock: ManualClock) -> None:
    """Needed snapshots are kept for as long; one that is read, until it no longer is."""
    made = []
    for number in range(4):
        made.append(lake.append(TABLE.name, rows(number)))
        clock.advance(1)
    with lake.reading(TABLE.name, made[1]), lake.reading(TABLE.name, made[1]):
        let_go(lake, START + 99 * DAY, (made[0],))
        assert numbers(lake, made[1]) == [0, 1]
    assert [s.id for s in lake.history(TABLE.name).snapshots] == [made[0], made[1], made[3]]
    let_go(lake, START + 99 * DAY, (made[0],))
    assert [s.id for s in lake.history(TABLE.name).snapshots] == [made[0], made[3]]
    assert numbers(lake, made[0]) == [0]
    assert lake.history(TABLE.name).as_of(START) == made[0]


def test_files_are_known_for_ever(lake: MaintainedLake, clock: ManualClock) -> None:
    """Digests of files and marks outlive their snapshots; ranges of a stream have their mark."""
    lake.append(TABLE.name, rows(1), digest="sha256:1", summary={f"{MARK_PREFIX}p": "7"})
    lake.append(TABLE.name, rows(2), digest="stream/0/0-7")
    lake.append(TABLE.name, rows(3))
    let_go(lake, START + 99 * DAY)
    info = lake.describe(TABLE.name)
    assert len(lake.history(TABLE.name).snapshots) == 1
    assert (info.digests, info.summary[f"{MARK_PREFIX}p"]) == ({"sha256:1"}, "7")
    with pytest.raises(Conflict, match="sha256:1"):
        lake.append(TABLE.name, rows(1), digest="sha256:1")


def test_rows_are_replaced_in_one_snapshot(lake: MaintainedLake) -> None:
    """Those that match go, others come; older snapshots keep theirs, nulls never match."""
    first = lake.append(TABLE.name, rows(*range(12)), summary={f"{MARK_PREFIX}p": "7"})
    where = [Condition("n", ">=", 3), Condition("n", "<", 11)]
    done = lake.replace(TABLE.name, where, rows(5, 99), digest="sha256:9")
    assert done.removed == 8
    assert numbers(lake, done.snapshot) == numbers(lake) == [0, 1, 2, 5, 11, 99]
    assert numbers(lake, first) == list(range(12))
    info = lake.describe(TABLE.name)
    assert (info.rows, info.digests, info.summary[f"{MARK_PREFIX}p"]) == (6, {"sha256:9"}, "7")
    assert [s.kind for s in lake.history(TABLE.name).snapshots] == ["append", "replace"]
    assert lake.replace(TABLE.name, [Condition("x", ">=", -1.0)], []).removed == 2
    assert numbers(lake) == [0, 1, 5, 11]
    assert lake.replace(TABLE.name, [Condition("n", ">", 1_000)], []).snapshot is None
    assert lake.replace(TABLE.name, [Condition("n", ">=", 0)], []).removed == 4
    assert numbers(lake) == []
    lake.append(TABLE.name, rows(1))
    assert numbers(lake) == [1]


def test_compaction_changes_no_row(lake: MaintainedLake, clock: ManualClock) -> None:
    """Rows, digests and marks are what they were, now and in every older snapshot."""
    made = [
        lake.append(TABLE.name, rows(*range(5 * i, 5 * i + 5)), digest=f"sha256:{i}")
        for i in range(8)
    ]
    before = lake.scan(TABLE.name).sort_by("n")
    lake.compact(TABLE.name)
    after = lake.scan(TABLE.name).sort_by("n")
    assert [str(row) for row in after.to_pylist()] == [str(row) for row in before.to_pylist()]
    assert lake.describe(TABLE.name).digests == {f"sha256:{i}" for i in range(8)}
    assert [numbers(lake, snapshot) for snapshot in made] == [
        list(range(5 * i + 5)) for i in range(8)
    ]
    assert lake.describe(TABLE.name).rows == 40


def test_old_rows_go_by_their_time(lake: MaintainedLake) -> None:
    """A table may keep rows for a time only; the rule counts in whole days."""
    lake.append(TABLE.name, rows(1, 2, 3))
    now = 5 * DAY + HOUR
    rules = RetentionRules(RETENTION, DAY, event_time="n", rows=5 * DAY)
    assert maintain_table(lake, TABLE.name, rules, (), now, print).rows == 0
    assert numbers(lake) == [1, 2, 3]
    assert maintain_table(lake, TABLE.name, rules, (), now + DAY, print).rows == 3
    assert numbers(lake) == []


@pytest.mark.sampled
def test_upkeep_beside_writers_loses_nothing(lake: MaintainedLake, clock: ManualClock) -> None:
    """While four append, others compact, replace and let go: all rows are there, once."""

    def append(number: int) -> None:
        clock.advance(HOUR)
        lake.append(TABLE.name, rows(number, number + 1_000), digest=f"sha256:{number}")

    def upkeep(_: int) -> None:
        looked = maintain_table(
            lake, TABLE.name, RetentionRules(RETENTION, DAY), (), clock.now() + 3 * DAY, print
        )
        assert not looked.busy or "another process" in looked.busy
        lake.replace(TABLE.name, [Condition("n", ">=", 1_000)], [])

    with ThreadPoolExecutor(6) as pool:
        appended, kept = pool.map(append, range(16)), pool.map(upkeep, range(4))
        list(appended), list(kept)
    lake.replace(TABLE.name, [Condition("n", ">=", 1_000)], [])
    assert numbers(lake) == list(range(16))
    assert len(lake.describe(TABLE.name).digests) == 16


def test_tags_of_others_protect(lake: MaintainedLake, clock: ManualClock) -> None:
    """A tag that is no day was set by somebody, and keeps its snapshot."""
    first = lake.append(TABLE.name, rows(1))
    lake.append(TABLE.name, rows(2))
    lake.retain(TABLE.name, RetentionPlan(tags={"audit": first}), 0)
    verdict = plan_retention(lake.history(TABLE.name), RETENTION, (), START + 99 * DAY)
    assert not verdict.gone
    assert "audit" not in verdict.untag
    assert lake.history(TABLE.name).snapshots[0].tags == ("audit",)


def test_spans_cover_all_rows(lake: MaintainedLake) -> None:
    """Whoever looks for a value finds out where it cannot be, without reading."""
    assert lake.spans(TABLE.name, "n") == []
    for number in range(3):
        lake.append(TABLE.name, rows(number))
    spans = lake.spans(TABLE.name, "n")
    assert sum(span.rows for span in spans) == 3
    assert (min(span.least for span in spans), max(span.most for span in spans)) == (0, 2)
