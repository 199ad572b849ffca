"""Marks in the catalog how far the other records reach, so that none disappears unnoticed."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import orjson

from tondo.app.control.client import control
from tondo.app.installation.audit_log.record import PLATFORM
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.genai_gateway.records.chain import last_line

MARK = "mark"
"""The action of such an event."""
_RECORDS = "records"


def mark_records(platform: Platform) -> None:
    """Writes for each file where its last line ends, and the hash of that."""
    ends = {name: _end(platform.home.root / name) for name in _names(platform.home)}
    note = {"kind": PLATFORM, "name": _RECORDS, "action": MARK, "what": orjson.dumps(ends).decode()}
    with control(platform, "tondo up") as commands:
        commands.ask("note", note)


def lost_records(platform: Platform) -> Iterator[str]:
    """The files that are gone, or have lost lines, since the latest mark."""
    with platform.catalog() as catalog:
        marks = [event for event in catalog.events(PLATFORM, _RECORDS) if event.action == MARK]
    ends = orjson.loads(marks[-1].data["order"]) if marks else {}
    for name, (end, hashed) in ends.items():
        path = platform.home.root / name
        if not path.exists() or _end(path, end) != (end, hashed):
            yield name


def _names(home: Home) -> list[str]:
    root = home.root
    files = [home.changes, *home.gateway.parent.glob("audit/*.jsonl")]
    return [str(file.relative_to(root)) for file in files if file.exists()]


def _end(path: Path, size: int | None = None) -> tuple[int, str]:
    """Where the last line within ``size`` bytes ends, and its hash."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        hashed, end = last_line(descriptor, size)
        return end, hashed
    finally:
        os.close(descriptor)
