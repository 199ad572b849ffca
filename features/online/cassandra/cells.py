"""Keys, encoding and write timestamps of cells and positions in Cassandra.

In Cassandra the write with the highest timestamp wins, and a tombstone is retained while older data
for the same entity may exist. A head's timestamps therefore increase with the log offset,
regardless of the order in which writes arrive, and stay close to the time of the write. To allow
both, a part's name ends with the base time for its timestamps.
"""

from __future__ import annotations

import hashlib
import secrets
import struct
from dataclasses import dataclass

import orjson

from tondo.features.errors import BadInput
from tondo.features.online.sealing import (
    HEAD_BYTES,
    opened_cell,
    pack_head,
    sealed_cell,
    unpack_head,
)
from tondo.features.online.store import Head

_LONGEST_KEY = 1_024
_OFFSET_BITS = 47
_OFFSETS = 1 << _OFFSET_BITS
_OFFSET_STEP = 1 << (63 - _OFFSET_BITS)
_LAST = (1 << 63) - 2
_MOST_AGAIN = (1 << 31) - 1
_AGAIN = struct.Struct("<i")
_POSITION = b"position"
TAIL = "tail"
_STEP = 16  # µs for each event; timestamps stay behind the clock up to 62,500 events/s
_OLD_STEP = 1 << 16
_MARGIN = 1 << 28  # µs: four minutes, or 16 million events


@dataclass(frozen=True, slots=True)
class Kept:
    """A head's position as stored in Cassandra.

    ``again`` counts rewrites at the same offset, so that each write has a unique timestamp; it is
    -1 before the first write. After about 65,000 rewrites the timestamps overflow into the next
    offset's range, and that offset continues from there.

    ``behind`` lists the data centers that missed part of the head, each with the last position at
    which its copy is complete (None if there is none).
    """

    head: Head
    again: int = -1
    behind: tuple[tuple[str, Head | None], ...] = ()

    @property
    def order(self) -> tuple[int, int]:
        """A sort key that orders writes from earliest to latest."""
        return self.head.offset, self.again

    def followed_by(self, head: Head) -> Kept:
        """The position to write after this one. Raises BadInput for an offset beyond 2⁴⁷."""
        if not 0 <= head.offset < _OFFSETS:
            raise BadInput(
                f"the offset {head.offset} is out of range", f"Use an offset below {_OFFSETS}."
            )
        base = head.offset * _OFFSET_STEP
        rewrites = max(self.timestamp + 1, base) - base
        return Kept(head, min(rewrites, _MOST_AGAIN), self.behind)

    def at(self, data_centre: str) -> Head | None:
        """The head's position in one data center; None if nothing there is reliable."""
        head = self.head if self.again >= 0 else None
        return dict(self.behind).get(data_centre, head) if self.behind else head

    @property
    def timestamp(self) -> int:
        """The timestamp of the position itself."""
        return min(self.head.offset * _OFFSET_STEP + self.again, _LAST)


def entity_of(key: bytes) -> bytes:
    """The partition key of an entity: its key, or a hash if that is too long; never empty."""
    if len(key) <= _LONGEST_KEY:
        return b"k" + key
    return b"h" + hashlib.sha256(key).digest()


def packed_position(position: Kept) -> bytes:
    """Encodes a position with a checksum."""
    behind = [[name, None if h is None else pack_head(h).hex()] for name, h in position.behind]
    rest = orjson.dumps(behind) if behind else b""
    return sealed_cell(_POSITION, pack_head(position.head) + _AGAIN.pack(position.again) + rest)


def opened_position(raw: bytes, view: str) -> Kept:
    """Decodes a stored position. Raises DamagedData if the checksum does not match."""
    payload = opened_cell(_POSITION, raw, f"a head of {view}")
    (again,) = _AGAIN.unpack_from(payload, HEAD_BYTES)
    rest = payload[HEAD_BYTES + _AGAIN.size :]
    behind = [
        (name, None if head is None else unpack_head(bytes.fromhex(head)))
        for name, head in (orjson.loads(rest) if rest else ())
    ]
    return Kept(unpack_head(payload[:HEAD_BYTES]), again, tuple(behind))


def packed_head_cell(key: bytes, cell: bytes, head: Head) -> bytes:
    """A head's cell with the position that it was written at."""
    return sealed_cell(key, pack_head(head) + cell)


def opened_head_cell(key: bytes, raw: bytes, description: str) -> tuple[Head, bytes]:
    """The position that a cell was written at, and the cell. Raises DamagedData."""
    payload = opened_cell(key, raw, description)
    return unpack_head(payload[:HEAD_BYTES]), payload[HEAD_BYTES:]


def new_tail(now: int) -> str:
    """The name of a new tail."""
    return _named(TAIL, now)


def new_head(partition: int, offset: int, now: int) -> str:
    """The name of a new head whose first position has this offset."""
    return _named(f"head.{partition}", now - offset * _STEP)


def head_timestamp(name: str, position: Kept) -> int:
    """The timestamp of a head's cells that are written at a position."""
    start = _start(name)
    if start is None:  # a head of release 0.1, which counted from 1970
        return position.head.offset * _OLD_STEP + min(position.again, _OLD_STEP - 1)
    return start + position.head.offset * _STEP + min(position.again, _STEP - 1)


def removal_timestamp(name: str, last: Kept, now: int) -> int:
    """Returns a deletion timestamp that is later than all of a part's writes, even in-flight ones.

    The margin is small, so that data from later versions does not appear older than the tombstones.
    ``last`` is the head's last position.
    """
    start = _start(name)
    if start is None:
        return max(now, head_timestamp(name, last)) + _MARGIN
    if name.startswith(TAIL):
        return start + _MARGIN
    return (now if last.again < 0 else head_timestamp(name, last)) + _MARGIN


def _named(kind: str, start: int) -> str:
    return f"{kind}.{secrets.token_hex(5)}@{start:x}"


def _start(name: str) -> int | None:
    """The time that a part's timestamps are counted from; None for parts of release 0.1."""
    _, _, start = name.partition("@")
    return int(start, 16) if start else None
