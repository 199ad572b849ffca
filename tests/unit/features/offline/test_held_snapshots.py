"""Whoever reads a snapshot more than once keeps it until he is done."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from tests.support.features.dated_spine import LEFT, RIGHT, VIEWS, plan
from tests.support.features.online_world import CUT, SOURCE, VIEW
from tondo.features.batch.view_test import events_table
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.retrieval.dated_spine import DateRange, write_dated_spine
from tondo.features.offline.statistics import view_statistics
from tondo.features.offline.tables.maintenance import RetentionPlan
from tondo.features.online.materialize import materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Version


class HastyLake(MemoryLake):
    """After every scan each table has a new snapshot, and lets go of all that nobody reads."""

    def scan(self, name: str, **asked: Any) -> pa.Table:
        """As any lake."""
        found = super().scan(name, **asked)
        for table in self.tables():
            latest = self.append(table, super().scan(table).slice(0, 1))
            gone = {snapshot.id for snapshot in self.history(table).snapshots} - {latest}
            self.retain(table, RetentionPlan(gone=frozenset(gone)), 0)
        return found


def lake() -> HastyLake:
    """Two tables of three entities."""
    found = HastyLake()
    for source in (LEFT, RIGHT):
        found.create(source_table_spec(source))
        times = pa.array([1, 2, 3], pa.timestamp("us", "UTC"))
        found.append(source.table, pa.table({"a": ["x", "y", "z"], "b": [1, 2, 3], "at": times}))
    return found


def test_statistics_are_of_one_snapshot() -> None:
    """That which the sample was drawn from is still there for the join."""
    found = view_statistics(plan(VIEWS[0]), lake(), 9)
    assert (found.rows, found.features[0].maximum) == (3, 1)


def test_a_dated_spine_is_of_one_moment(tmp_path: Path) -> None:
    """The second table is read as it was when the first one was."""
    out = write_dated_spine(plan(*VIEWS), lake(), DateRange(0, 10), tmp_path / "spine.parquet")
    assert pq.read_table(out).num_rows == 3


def test_a_tail_is_there_for_the_heads_that_ask_which_ids_it_has() -> None:
    """Until its version is published nobody else says that its snapshot is needed."""
    found, known = HastyLake(), []
    found.create(source_table_spec(SOURCE))
    found.append(SOURCE.table, events_table(SOURCE, [{"k": "a", "x": 1.0, "at": 1, "known": 1}]))

    def start_heads(version: Version) -> None:
        known.append(found.scan(SOURCE.table, snapshot=version.snapshot).num_rows)

    materialize(VIEW, found, MemoryStore(), CUT, now=CUT, start_heads=start_heads)
    assert known == [1]
