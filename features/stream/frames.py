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
from tondo.features.stream.log import NO_ROW, Event
from tondo.features.stream.rows import PackedRow, unpack_row

_CHECKSUM = struct.Struct("<I")
_BODY = struct.Struct("<qqB")
_APPEND_ID_BYTES = 16
_ESCAPED, _FIRST, _LAST, _ERASED = 1, 2, 4, 8


class Frame(NamedTuple):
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
            (Frame(offset + index, appended_at, is_escaped, False), payload)
            for index, (payload, is_escaped) in enumerate(rows)
        ],
        append_id,
    )


def reencode_frames(
    events: Sequence[tuple[Frame, bytes]], append_id: bytes
) -> list[tuple[bytes, bytes]]:
    """Re-encodes existing events as the (frame, row) pairs of a new append."""
    last_index = len(events) - 1
    frames = []
    for index, (frame, payload) in enumerate(events):
        flags = _ESCAPED * frame.escaped | _FIRST * (index == 0) | _LAST * (index == last_index)
        flags |= _ERASED * frame.erased
        body = _BODY.pack(frame.offset, frame.appended_at, flags)
        body += append_id if index == 0 else b""
        frames.append((_CHECKSUM.pack(crc32(payload, crc32(body))) + body, payload))
    return frames


def erased_frame(frame: Frame) -> tuple[Frame, bytes]:
    """Returns the tombstone (frame, row) pair that replaces an erased event."""
    return frame._replace(escaped=False, erased=True), b""


def read_frame(frame: bytes, payload: bytes, location: str) -> Frame:
    """Decodes a frame. Raises DamagedData if the frame or row at ``location`` is corrupted."""
    if len(frame) < _CHECKSUM.size + _BODY.size:
        raise _corruption_error(location)
    offset, appended_at, flags = _BODY.unpack_from(frame, _CHECKSUM.size)
    body = frame[_CHECKSUM.size :]
    size = _BODY.size + (_APPEND_ID_BYTES if flags & _FIRST else 0)
    if len(body) != size or _CHECKSUM.unpack_from(frame)[0] != crc32(payload, crc32(body)):
        raise _corruption_error(location)
    return Frame(offset, appended_at, *(flags & flag != 0 for flag in (_ESCAPED, _LAST, _ERASED)))


def decode_event(frame: Frame, payload: bytes) -> Event:
    """Builds an event from a frame and its row."""
    row = NO_ROW if frame.erased else unpack_row(payload, frame.escaped)
    return Event(frame.offset, frame.appended_at, row)


def _corruption_error(location: str) -> DamagedData:
    return DamagedData(
        f"{location} is corrupted",
        "Restore the log from a backup, and ensure that only Tondo writes to it. "
        "No event was skipped.",
    )
