"""What a landing costs in a lake that keeps many snapshots, counted in calls of functions."""

from __future__ import annotations

import os
import sys
import uuid
from collections.abc import Callable
from operator import truediv
from pathlib import Path
from statistics import median
from typing import Any

import pyarrow as pa
import pytest

from tests.support.features.kept_snapshots import keep_snapshots
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import TableSpec
from tondo.features.system.clock import SystemClock

TABLE = TableSpec("lake.t", pa.schema([("key", pa.string()), ("n", pa.int64())]), "key", 4, ("n",))
FEW, MANY = 10, 3_000
LANDINGS, RIVALS = 7, 2


def land(lake: IcebergLake) -> None:
    """Adds a few rows, as a stream worker does every minute."""
    rows = pa.table({"key": ["a", "b", "c"], "n": [1, 2, 3]}, schema=TABLE.schema)
    lake.append(TABLE.name, rows, digest=str(uuid.uuid4()))


def in_another_process(work: Callable[[], None]) -> None:
    """Does something in a process that shares no memory with this one."""
    child = os.fork()
    if child == 0:
        sys.setprofile(None)
        work()
        os._exit(0)
    assert os.waitpid(child, 0)[1] == 0


class Rivalled(SystemClock):
    """Lets another process commit each time when a commit here has begun, ``rivals`` times."""

    def __init__(self, folder: Path) -> None:
        self.rivals = 0
        self._folder = folder

    def now(self) -> int:
        """The time, after the other process has committed."""
        if self.rivals:
            self.rivals -= 1
            in_another_process(lambda: land(IcebergLake(self._folder)))
        return super().now()


def calls(work: Callable[[], None]) -> int:
    """How many functions, generators included, work calls in this thread."""
    counted = 0

    def count(frame: Any, event: str, argument: Any) -> None:
        nonlocal counted
        counted += event in ("call", "c_call")

    sys.setprofile(count)
    try:
        work()
    finally:
        sys.setprofile(None)
    return counted


@pytest.mark.thorough
def test_a_landing_costs_the_same_however_many_snapshots_are_kept(tmp_path: Path) -> None:
    """Also if it loses the race against other processes and begins again."""
    needed = {}
    for kept in (FEW, MANY):
        clock = Rivalled(tmp_path / str(kept))
        lake = IcebergLake(tmp_path / str(kept), clock)
        lake.create(TABLE)
        for _ in range(FEW):
            land(lake)
        keep_snapshots(lake, TABLE.name, kept)

        def landing(lake: IcebergLake = lake, clock: Rivalled = clock) -> None:
            clock.rivals = RIVALS
            land(lake)

        needed[kept] = [calls(landing) for _ in range(LANDINGS)]
        assert len(lake.history(TABLE.name).snapshots) == kept + LANDINGS * (RIVALS + 1)
    # Each landing adds files, so equal numbers of them compare. A few do some work for later ones.
    assert median(map(truediv, needed[MANY], needed[FEW])) < 1.05
