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
from tondo.features.online.provenance import Head
from tondo.features.online.scanning import hashed_key_error
from tondo.features.online.sealing import (
    HEAD_BYTES,
    pack_head,
    seal_cell,
    unpack_head,
    unseal_cell,
)

_MAX_KEY_BYTES = 1_024
_OFFSET_BITS = 47
_OFFSET_LIMIT = 1 << _OFFSET_BITS
_OFFSET_STEP = 1 << (63 - _OFFSET_BITS)
_MAX_TIMESTAMP = (1 << 63) - 2
_MAX_REWRITES = (1 << 31) - 1
_REWRITE_COUNT_STRUCT = struct.Struct("<i")
_POSITION_CHECKSUM_KEY = b"position"
TAIL = "tail"
_US_PER_EVENT = 16  # µs for each event; timestamps stay behind the clock up to 62,500 events/s
_LEGACY_US_PER_EVENT = 1 << 16
_DELETE_MARGIN_US = 1 << 28  # µs: four minutes, or 16 million events


@dataclass(frozen=True, slots=True)
class StoredPosition:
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

    def advance_to(self, head: Head) -> StoredPosition:
        """Returns the next position to write. Raises BadInput unless 0 <= offset < 2⁴⁷."""
        if not 0 <= head.offset < _OFFSET_LIMIT:
            raise BadInput(
                f"the offset {head.offset} is out of range", f"Use an offset below {_OFFSET_LIMIT}."
            )
        base_timestamp = head.offset * _OFFSET_STEP
        rewrite_count = max(self.timestamp + 1, base_timestamp) - base_timestamp
        return StoredPosition(head, min(rewrite_count, _MAX_REWRITES), self.behind)

    def at(self, data_centre: str) -> Head | None:
        """Returns the head's position in a data center, or None if it has no complete copy."""
        head = self.head if self.again >= 0 else None
        return dict(self.behind).get(data_centre, head) if self.behind else head

    @property
    def timestamp(self) -> int:
        """The Cassandra write timestamp for the position row."""
        return min(self.head.offset * _OFFSET_STEP + self.again, _MAX_TIMESTAMP)


def partition_key(key: bytes) -> bytes:
    """Returns an entity's non-empty partition key. Long entity keys are hashed."""
    if len(key) <= _MAX_KEY_BYTES:
        return b"k" + key
    return b"h" + hashlib.sha256(key).digest()


def entity_key(view: str, stored_key: bytes) -> bytes:
    """Reverses ``partition_key``. Raises BadInput for a key that was hashed."""
    if not stored_key.startswith(b"k"):
        raise hashed_key_error(view, _MAX_KEY_BYTES)
    return stored_key[1:]


def pack_position(position: StoredPosition) -> bytes:
    """Encodes a position with a checksum."""
    lagging_data_centers = [
        [name, None if head is None else pack_head(head).hex()] for name, head in position.behind
    ]
    lag_json = orjson.dumps(lagging_data_centers) if lagging_data_centers else b""
    return seal_cell(
        _POSITION_CHECKSUM_KEY,
        pack_head(position.head) + _REWRITE_COUNT_STRUCT.pack(position.again) + lag_json,
    )


def unpack_position(raw: bytes, view: str) -> StoredPosition:
    """Decodes a stored position. Raises DamagedData if the checksum does not match."""
    payload = unseal_cell(_POSITION_CHECKSUM_KEY, raw, f"a head of {view}")
    (rewrite_count,) = _REWRITE_COUNT_STRUCT.unpack_from(payload, HEAD_BYTES)
    lag_json = payload[HEAD_BYTES + _REWRITE_COUNT_STRUCT.size :]
    lagging_data_centers = [
        (name, None if head is None else unpack_head(bytes.fromhex(head)))
        for name, head in (orjson.loads(lag_json) if lag_json else ())
    ]
    return StoredPosition(
        unpack_head(payload[:HEAD_BYTES]), rewrite_count, tuple(lagging_data_centers)
    )


def pack_head_cell(key: bytes, cell: bytes, head: Head) -> bytes:
    """Encodes a head cell together with its write position and a checksum."""
    return seal_cell(key, pack_head(head) + cell)


def unpack_head_cell(key: bytes, raw: bytes, description: str) -> tuple[Head, bytes]:
    """Decodes a head cell into (write position, cell). Raises DamagedData if it is corrupt."""
    payload = unseal_cell(key, raw, description)
    return unpack_head(payload[:HEAD_BYTES]), payload[HEAD_BYTES:]


def new_tail_name(now: int) -> str:
    """Generates a unique name for a tail."""
    return _new_part_name(TAIL, now)


def new_head_name(partition: int, offset: int, now: int) -> str:
    """Generates a unique name for a head that starts at ``offset``."""
    return _new_part_name(f"head.{partition}", now - offset * _US_PER_EVENT)


def head_timestamp(name: str, position: StoredPosition) -> int:
    """Returns the Cassandra write timestamp for head cells written at ``position``."""
    start = _base_time(name)
    if start is None:  # release 0.1 used the Unix epoch as the base
        return position.head.offset * _LEGACY_US_PER_EVENT + min(
            position.again, _LEGACY_US_PER_EVENT - 1
        )
    return start + position.head.offset * _US_PER_EVENT + min(position.again, _US_PER_EVENT - 1)


def removal_timestamp(name: str, last_position: StoredPosition, now: int) -> int:
    """Returns a deletion timestamp that is later than all of a part's writes, even in-flight ones.

    The margin is small, so that data from later versions does not appear older than the tombstones.
    ``last_position`` is the head's last position.
    """
    start = _base_time(name)
    if start is None:
        return max(now, head_timestamp(name, last_position)) + _DELETE_MARGIN_US
    if name.startswith(TAIL):
        return start + _DELETE_MARGIN_US
    return (
        now if last_position.again < 0 else head_timestamp(name, last_position)
    ) + _DELETE_MARGIN_US


def _new_part_name(kind: str, start: int) -> str:
    return f"{kind}.{secrets.token_hex(5)}@{start:x}"


def _base_time(name: str) -> int | None:
    """Parses the base timestamp from a part name. Returns None for parts from release 0.1."""
    _, _, start = name.partition("@")
    return int(start, 16) if start else None
