"""Opens an embedded event log, and reads its rows and segments."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from tondo.features.stream.embedded import EmbeddedLog
from tondo.features.testing import ManualClock


def opened(root: Path, segment_bytes: int = 64 << 20) -> EmbeddedLog:
    """The log with one partition, opened anew."""
    return EmbeddedLog(root, 1, ManualClock(), segment_bytes=segment_bytes)


def rows(*numbers: int) -> list[dict[str, Any]]:
    """Rows told apart by a number, all of one length."""
    return [{"number": number} for number in numbers]


def numbers(log: EmbeddedLog) -> list[int]:
    """Every event's number."""
    return [event.row["number"] for event in log.read(0, 0, 1_000_000)]


def segments(root: Path) -> list[Path]:
    """The segments of partition 0."""
    return sorted((root / "0").glob("*.log"))
