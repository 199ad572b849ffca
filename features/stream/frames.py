"""Encodes events for Redis and Kafka as two byte strings: a metadata frame and the row.

The row is plain JSON. The frame contains a checksum, the offset, the append timestamp and flags.
The first frame of each append also contains the append id. The checksum covers the frame and the
row, so corruption and reordering are both detected. An erased event has a frame and an empty row.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import NamedTuple
from uuid import uuid4
from zlib import crc32

from tondo.features.errors import DamagedData
from tondo.features.stream.event_batch import EventBatch
from tondo.features.stream.rows import PackedRow

_CHECKSUM_STRUCT = struct.Struct("<I")
_BODY_STRUCT = struct.Struct("<qqB")
_APPEND_ID_BYTES = 16
_FLAG_ESCAPED, _FLAG_FIRST, _FLAG_LAST, _FLAG_ERASED = 1, 2, 4, 8


class EventFrame(NamedTuple):
    """An event's metadata. ``last`` marks the end of an append; ``appended_at`` is UTC µs."""

    offset: int
    appended_at: int
    escaped: bool
    last: bool
    erased: bool = False


def new_append_id() -> bytes:
    """Generates a unique id for an append."""
    return uuid4().bytes


def encode_frames(
    rows: Sequence[PackedRow], offset: int, appended_at: int, append_id: bytes
) -> list[tuple[bytes, bytes]]:
    """Encodes the rows of one append as (frame, row) pairs, starting at ``offset``."""
    return reencode_frames(
        [
            (EventFrame(offset + index, appended_at, is_escaped, False), payload)
            for index, (payload, is_escaped) in enumerate(rows)
        ],
        append_id,
    )


def reencode_frames(
    events: Sequence[tuple[EventFrame, bytes]], append_id: bytes
) -> list[tuple[bytes, bytes]]:
    """Re-encodes existing events as the (frame, row) pairs of a new append."""
    last_index = len(events) - 1
    frames = []
    for index, (frame, payload) in enumerate(events):
        flags = (
            _FLAG_ESCAPED * frame.escaped
            | _FLAG_FIRST * (index == 0)
            | _FLAG_LAST * (index == last_index)
        )
        flags |= _FLAG_ERASED * frame.erased
        body = _BODY_STRUCT.pack(frame.offset, frame.appended_at, flags)
        body += append_id if index == 0 else b""
        frames.append((_CHECKSUM_STRUCT.pack(crc32(payload, crc32(body))) + body, payload))
    return frames


def tombstone_frame(frame: EventFrame) -> tuple[EventFrame, bytes]:
    """Returns the tombstone (frame, row) pair that replaces an erased event."""
    return frame._replace(escaped=False, erased=True), b""


def read_frame(frame: bytes, payload: bytes, location: str) -> EventFrame:
    """Decodes a frame. Raises DamagedData if the frame or row at ``location`` is corrupted."""
    if len(frame) < _CHECKSUM_STRUCT.size + _BODY_STRUCT.size:
        raise _corruption_error(location)
    offset, appended_at, flags = _BODY_STRUCT.unpack_from(frame, _CHECKSUM_STRUCT.size)
    body = frame[_CHECKSUM_STRUCT.size :]
    size = _BODY_STRUCT.size + (_APPEND_ID_BYTES if flags & _FLAG_FIRST else 0)
    if len(body) != size or _CHECKSUM_STRUCT.unpack_from(frame)[0] != crc32(payload, crc32(body)):
        raise _corruption_error(location)
    return EventFrame(
        offset,
        appended_at,
        *(flags & flag != 0 for flag in (_FLAG_ESCAPED, _FLAG_LAST, _FLAG_ERASED)),
    )


def add_event(batch: EventBatch, frame: EventFrame, payload: bytes) -> None:
    """Adds the next event to a batch."""
    batch.times.append(frame.appended_at)
    batch.rows.append(None if frame.erased else (payload, frame.escaped))


def _corruption_error(location: str) -> DamagedData:
    return DamagedData(
        f"{location} is corrupted",
        "Restore the log from a backup, and ensure that only Tondo writes to it. "
        "No event was skipped.",
    )
