"""Encodes events for Redis and Kafka as two byte strings: a metadata frame and the row.

The row is plain JSON. The frame has a checksum, the offset, the time of the append, flags and, in
the first event of an append, the id of the append. The checksum covers everything else, so events
can neither change nor swap places unnoticed. An erased event has a frame and no row.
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
_APPEND_BYTES = 16
_ESCAPED, _FIRST, _LAST, _ERASED = 1, 2, 4, 8


class Frame(NamedTuple):
    """The content of a frame; ``last`` marks the end of an append, ``appended_at`` is UTC µs."""

    offset: int
    appended_at: int
    escaped: bool
    last: bool
    erased: bool = False


def new_append_id() -> bytes:
    """Generates a unique id for an append."""
    return uuid4().bytes


def encode_frames(
    rows: Sequence[PackedRow], offset: int, appended_at: int, append: bytes
) -> list[tuple[bytes, bytes]]:
    """Encodes the rows of one append as (frame, row) pairs, starting at ``offset``."""
    return reencode_frames(
        [
            (Frame(offset + number, appended_at, escaped, False), payload)
            for number, (payload, escaped) in enumerate(rows)
        ],
        append,
    )


def reencode_frames(
    events: Sequence[tuple[Frame, bytes]], append: bytes
) -> list[tuple[bytes, bytes]]:
    """Re-encodes existing events as the (frame, row) pairs of a new append."""
    final = len(events) - 1
    frames = []
    for number, (frame, payload) in enumerate(events):
        flags = _ESCAPED * frame.escaped | _FIRST * (number == 0) | _LAST * (number == final)
        flags |= _ERASED * frame.erased
        body = _BODY.pack(frame.offset, frame.appended_at, flags)
        body += append if number == 0 else b""
        frames.append((_CHECKSUM.pack(crc32(payload, crc32(body))) + body, payload))
    return frames


def erased_frame(frame: Frame) -> tuple[Frame, bytes]:
    """The frame and the row that replace an event when it is erased."""
    return frame._replace(escaped=False, erased=True), b""


def read_frame(frame: bytes, payload: bytes, where: str) -> Frame:
    """Decodes a frame. Raises DamagedData, naming ``where``, if the frame or row is corrupted."""
    if len(frame) < _CHECKSUM.size + _BODY.size:
        raise _corruption_error(where)
    offset, appended_at, flags = _BODY.unpack_from(frame, _CHECKSUM.size)
    body = frame[_CHECKSUM.size :]
    size = _BODY.size + (_APPEND_BYTES if flags & _FIRST else 0)
    if len(body) != size or _CHECKSUM.unpack_from(frame)[0] != crc32(payload, crc32(body)):
        raise _corruption_error(where)
    return Frame(offset, appended_at, *(flags & flag != 0 for flag in (_ESCAPED, _LAST, _ERASED)))


def decode_event(frame: Frame, payload: bytes) -> Event:
    """Builds an event from a frame and its row."""
    row = NO_ROW if frame.erased else unpack_row(payload, frame.escaped)
    return Event(frame.offset, frame.appended_at, row)


def _corruption_error(where: str) -> DamagedData:
    return DamagedData(
        f"{where} is corrupted",
        "Restore it from a backup, and let only Tondo write there. No event was skipped.",
    )
