"""Checkpoints audit log files in the catalog, so that deletion or truncation is detected."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import orjson

from tondo.app.control.client import control
from tondo.app.installation.audit_log.reads import read_log_files
from tondo.app.installation.audit_log.record import PLATFORM_KIND
from tondo.app.installation.home import Home
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.genai_gateway.records.chain import last_line

CHECKPOINT_ACTION = "mark"
"""The action of a checkpoint event."""
_CHECKPOINT_NAME = "records"


def checkpoint_audit_logs(platform: MetadataAndLake) -> None:
    """Records each audit log file's end offset and last hash in the catalog."""
    checkpoints = {
        name: _read_checkpoint(platform.home.root / name)
        for name in _audit_log_paths(platform.home)
    }
    event_data = {
        "kind": PLATFORM_KIND,
        "name": _CHECKPOINT_NAME,
        "action": CHECKPOINT_ACTION,
        "what": orjson.dumps(checkpoints).decode(),
    }
    with control(platform, "tondo up") as control_plane:
        control_plane.ask("note", event_data)


def find_truncated_logs(platform: MetadataStores) -> Iterator[str]:
    """Yields the files that were deleted or truncated since the last checkpoint."""
    with platform.catalog() as catalog:
        checkpoint_events = [
            event
            for event in catalog.events(PLATFORM_KIND, _CHECKPOINT_NAME)
            if event.action == CHECKPOINT_ACTION
        ]
    checkpoints = orjson.loads(checkpoint_events[-1].data["order"]) if checkpoint_events else {}
    for name, (end, digest) in checkpoints.items():
        path = platform.home.root / name
        if not path.exists() or _read_checkpoint(path, end) != (end, digest):
            yield name


def _audit_log_paths(home: Home) -> list[str]:
    root = home.root
    files = [home.changes, *read_log_files(home), *home.gateway.parent.glob("audit/*.jsonl")]
    return [str(file.relative_to(root)) for file in files if file.exists()]


def _read_checkpoint(path: Path, size: int | None = None) -> tuple[int, str]:
    """Returns the end offset and hash of the last line in a file's first ``size`` bytes."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        digest, end = last_line(descriptor, size)
        return end, digest
    finally:
        os.close(descriptor)
