"""kill -9 at every point with a name, three times each: the state is that of a quiet life."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import ROOT
from tests.support.killed import POINTS, SOURCE, VERSION, VIEW
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import OFFSET_COLUMN
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.lmdb import LmdbStore
from tondo.features.online.memory import MemoryStore
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.embedded import EmbeddedLog
from tondo.features.stream.processor import StreamProcessor
from tondo.features.system.clock import SystemClock
from tondo.features.values.keys import key_bytes


@pytest.mark.thorough
def test_killed_at_every_point_again_and_again(tmp_path: Path) -> None:
    """Real processes on real files: heads, table and dead letters lose and repeat nothing."""
    home = tmp_path / "killed"
    told = subprocess.run(
        [sys.executable, "-m", "tests.support.killed", str(home)], cwd=ROOT, capture_output=True,
        env=os.environ | {"PYTHONPATH": str(ROOT)}, text=True, timeout=280,
    )  # fmt: skip
    assert told.returncode == 0, told.stderr[-3_000:]
    assert told.stdout.splitlines() == [f"{k} {point}" for point in POINTS for k in (1, 2, 3)]
    log = EmbeddedLog(home / "log", 1, clock=SystemClock())
    calm = MemoryStore()
    calm.write_tail(VERSION, [])
    calm.publish(VERSION)
    with Checkpoint(tmp_path / "calm") as checkpoint:
        processor = StreamProcessor(SOURCE, [VIEW], 0, log=log, checkpoint=checkpoint,
                                    store=calm, lake=MemoryLake())  # fmt: skip
        processor.catch_up(log.end(0), 0)
        stats = processor.stats()
    wanted = [(VERSION.view, key_bytes([f"k{key}"]) or b"") for key in range(4)]
    assert LmdbStore(home / "online").read(wanted, 1 << 60) == calm.read(wanted, 1 << 60)
    lake = IcebergLake(home / "lake")
    rejected = stats["malformed"] + stats["duplicates"]  # each duplicate has other values
    for table, events in (("lake.s", stats["accepted"]), ("lake.s_dead_letters", rejected)):
        landed = lake.scan(table).column(OFFSET_COLUMN).to_pylist()
        assert len(landed) == len(set(landed)) == events > 0
