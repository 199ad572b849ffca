"""Upkeep that is killed: a good table at once, and nothing left over after the next run."""

from __future__ import annotations

import os
import secrets
import signal
import subprocess
import sys
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
import pytest

from tests.support.paths import ROOT
from tondo.features.durations import DAY
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.iceberg.files import ReferencedFileCollector
from tondo.features.offline.lake import Condition, TableSpec
from tondo.features.offline.tables.maintenance import (
    Retention,
    RetentionRules,
    maintain_table,
    plan_retention,
)
from tondo.features.testing import ManualClock

TABLE = TableSpec(
    "lake.t", pa.schema([("key", pa.string()), ("n", pa.int64())]), "key", 2, ("key", "n")
)
RULES = RetentionRules(
    Retention(snapshots=DAY, days=DAY), unfinished=DAY, event_time="n", rows=9_000 * DAY
)
START = 20_000 * DAY
COUNT = 6


def filled(folder: Path) -> IcebergLake:
    """A table with a small file in each bucket for each of some appends; one row is old."""
    lake = IcebergLake(folder, ManualClock(START))
    lake.create(TABLE)
    for number in range(COUNT):
        numbers = [START + number, START + 100 + number] if number else [1, START + 100]
        lake.append(TABLE.name, pa.table({"key": ["a", "b"], "n": numbers}))
    return lake


def kept(folder: Path, fatal: str, now: int) -> None:
    """Looks after the table as of a time; the process dies at a step."""

    def told(step: str) -> None:
        if step == fatal:
            os.kill(os.getpid(), signal.SIGKILL)

    lake = IcebergLake(folder, ManualClock(START + 3 * DAY))
    assert not maintain_table(lake, TABLE.name, RULES, (), now, told).busy


def files(folder: Path) -> set[Path]:
    """Everything that belongs to the table."""
    return {path for path in (folder / "lake").rglob("*") if path.is_file()}


@pytest.mark.thorough
@pytest.mark.parametrize("step", ["merge", "exchange", "commit", "sweep"])
def test_upkeep_that_is_killed(tmp_path: Path, step: str) -> None:
    """Every row but the old one is there once, and a later run leaves only what is needed."""
    lake = filled(tmp_path)
    call = f"kept(Path({str(tmp_path)!r}), {step!r}, {START + 3 * DAY})"
    code = f"from pathlib import Path; from {__name__} import kept; {call}"
    dead = subprocess.run([sys.executable, "-c", code], check=False, cwd=ROOT)
    assert dead.returncode == -signal.SIGKILL
    wanted = [*range(START + 1, START + COUNT), *range(START + 100, START + 100 + COUNT)]
    assert sorted(lake.scan(TABLE.name)["n"].to_pylist()) == wanted
    later = max(path.stat().st_mtime_ns for path in files(tmp_path)) // 1_000 + 3 * DAY
    kept(tmp_path, "never", later)
    assert sorted(lake.scan(TABLE.name)["n"].to_pylist()) == wanted
    assert len(lake.history(TABLE.name).snapshots) == 1
    assert len(lake.files(TABLE.name)) == 2
    table = lake._table(TABLE.name)
    assert {f"file://{path}" for path in files(tmp_path)} == ReferencedFileCollector(table.io)(
        table
    )


def test_what_is_erased_later_left_no_trace(tmp_path: Path) -> None:
    """Neither files that were merged or replaced nor the manifests of their going hold the key."""
    key, lake = secrets.token_hex(16), filled(tmp_path)
    for number in range(4):
        rows = {"key": [key, "a"], "n": [START + 500 + number, START + 600 + number]}
        lake.append(TABLE.name, pa.table(rows))
    lake.compact(TABLE.name)
    lake.replace(TABLE.name, [Condition("n", "==", START + 500)], [])
    now = START + 3 * DAY
    verdict = plan_retention(lake.history(TABLE.name), RULES.retention, (), now)
    assert lake.retain(TABLE.name, verdict, now).snapshots
    assert lake.erase(TABLE.name, ["key"], lambda rows: pc.equal(rows["key"], key)).rows == 3
    assert lake.describe(TABLE.name).rows == 2 * COUNT + 4
    assert [path for path in files(tmp_path) if key.encode() in path.read_bytes()] == []
