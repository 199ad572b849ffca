"""A footprint that is read step by step equals one that is computed from the whole history."""

from __future__ import annotations

import random
from dataclasses import replace
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
import pytest

from tondo.features.durations import HOUR
from tondo.features.offline.iceberg import IcebergLake, footprints
from tondo.features.offline.lake import MARK_PREFIX, Condition, TableSpec
from tondo.features.offline.tables.footprint import Footprint
from tondo.features.offline.tables.maintenance import RetentionPlan
from tondo.features.testing import ManualClock

TABLE = "lake.numbers"
ROWS = pa.table({"n": [1, 2, 3]})


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(n, marks=pytest.mark.thorough) for n in (1, 2))]
)
def test_generated_changes_give_the_same_footprint(tmp_path: Path, seed: int) -> None:
    """Those are loads, landings, replacements, compactions, expiries and erasures."""
    chance, clock = random.Random(seed), ManualClock(HOUR)
    lake, known = IcebergLake(tmp_path, clock), Footprint()
    lake.create(TableSpec(TABLE, ROWS.schema))

    def expire() -> None:
        old = [snapshot.id for snapshot in lake.history(TABLE).snapshots[:-1]]
        lake.retain(TABLE, RetentionPlan(gone=frozenset(chance.sample(old, len(old) // 2))), 0)

    changes = [
        *[lambda: lake.append(TABLE, ROWS, summary={f"{MARK_PREFIX}at": str(clock.now())})] * 3,
        lambda: lake.append(TABLE, ROWS, digest=f"stream/0/{clock.now()}"),
        lambda: lake.replace(TABLE, [Condition("n", "==", 1)], ROWS),
        lambda: lake.compact(TABLE),
        lambda: lake.erase(TABLE, ["n"], lambda rows: pc.equal(rows["n"], 2)),
        expire,
    ]
    for change in chance.sample(changes * 2, 2 * len(changes)):
        clock.advance(HOUR)
        change()
        if chance.random() < 0.7:
            known = lake.footprint(TABLE, known)
            whole = Footprint().with_history(lake.history(TABLE), lake.describe(TABLE).summary)
            assert known == replace(whole, version=lake.versions()[TABLE], cursor=known.cursor)


def test_only_new_snapshots_are_parsed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """So the cost does not grow with the history."""
    lake, known, parsed = IcebergLake(tmp_path), Footprint(), list[int]()
    lake.create(TableSpec(TABLE, ROWS.schema))
    convert = footprints.build_snapshot
    monkeypatch.setattr(footprints, "build_snapshot", lambda *s: parsed.append(s[0]) or convert(*s))
    ids = []
    for _ in range(4):
        ids.append(lake.append(TABLE, ROWS))
        known = lake.footprint(TABLE, known)
    assert (parsed, known.rows_since(0)) == (ids, 12)
