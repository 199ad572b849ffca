"""Reads a table's footprint incrementally from its metadata file.

A file lists all snapshots, usually by appending to the previous file's list. The cursor is
the length and checksum of the part that was read. PyIceberg's models are bypassed, because building
them takes most of the time.
"""

from __future__ import annotations

import zlib
from dataclasses import replace

import orjson

from tondo.features.offline.iceberg.metadata import build_snapshot, parse_expired_snapshots
from tondo.features.offline.lake import SnapshotHistory
from tondo.features.offline.tables.footprint import Footprint

_SNAPSHOTS_PREFIX = b'"snapshots":['


def read_footprint(content: bytes, version: str, previous: Footprint) -> Footprint:
    """Reads a table's usage from a metadata file, resuming from the ``previous`` footprint."""
    start = content.find(_SNAPSHOTS_PREFIX) + len(_SNAPSHOTS_PREFIX)
    length, checksum = previous.cursor or (0, 0)
    if length and zlib.crc32(memoryview(content)[start : start + length]) == checksum:
        content = content[:start] + content[start + length :].removeprefix(b",")
    else:  # snapshots have expired, or an erasure has rewritten them
        previous, length, checksum = Footprint(), 0, 0
    data = orjson.loads(content)
    entries = data.get("snapshots") or []
    if not entries:
        return replace(previous, version=version)
    new_snapshots = [
        build_snapshot(s["snapshot-id"], s["timestamp-ms"], s.get("summary", {})) for s in entries
    ]
    snapshots = new_snapshots if previous.last is None else [previous.last, *new_snapshots]
    history = SnapshotHistory.from_snapshots(
        "", snapshots, parse_expired_snapshots(data.get("properties", {}))
    )
    text = b"," * bool(length) + orjson.dumps(entries)[1:-1]
    cursor = (length + len(text), zlib.crc32(text, checksum))
    footprint = previous.with_history(history, entries[-1].get("summary", {}))
    return replace(footprint, version=version, cursor=cursor)
