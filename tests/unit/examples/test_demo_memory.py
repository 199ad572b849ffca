"""Memory is that of all processes together, and the peak is the most that was seen."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tondo.examples.demo.memory import platform_memory_bytes, track_peak_memory

MEBIBYTES = 1 << 20
HOLD = "held = b'x' * (64 << 20); print('ready', flush=True); input()"


@contextmanager
def child_that_holds_memory() -> Iterator[subprocess.Popen[str]]:
    """A process that holds 64 MiB."""
    process = subprocess.Popen(
        [sys.executable, "-c", HOLD], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )
    assert process.stdout is not None
    assert process.stdout.readline() == "ready\n"
    try:
        yield process
    finally:
        process.communicate("\n")


def test_children_count_and_the_peak_stays(tmp_path: Path) -> None:
    """What a child holds counts while it lives, and in the peak for ever."""
    file = tmp_path / "cluster.json"
    before = platform_memory_bytes(file)
    with child_that_holds_memory(), track_peak_memory(file) as peak:
        during = platform_memory_bytes(file)
    assert before > 0
    assert during > before + 60 * MEBIBYTES
    assert platform_memory_bytes(file) < during
    assert peak.bytes > before + 60 * MEBIBYTES
