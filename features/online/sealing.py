# compiled with mypyc
"""Encodes cells and head positions with checksums to detect corruption."""

from __future__ import annotations

import struct
from functools import lru_cache
from typing import Final
from zlib import crc32

from tondo.features.errors import DamagedData
from tondo.features.online.provenance import Head

CRC32_RESIDUE: Final = 0x2144DF1C
"""The constant CRC-32 of any data with its own CRC-32 appended."""

_HEAD_STRUCT = struct.Struct("<qq?q")
HEAD_BYTES = _HEAD_STRUCT.size
"""The length of a packed position."""


def seal_cell(key: bytes, cell: bytes) -> bytes:
    """Appends a checksum that covers both the key and the cell."""
    return cell + crc32(cell, crc32(key)).to_bytes(4, "little")


def unseal_cell(key: bytes, raw: bytes, description: str) -> bytes:
    """Verifies and strips a cell's checksum. Raises DamagedData if it does not match."""
    if crc32(raw, crc32(key)) != CRC32_RESIDUE:
        raise damaged_data_error(description)
    return raw[: len(raw) - 4]


def pack_head(head: Head) -> bytes:
    """Encodes a head's position in 25 bytes."""
    return _HEAD_STRUCT.pack(head.offset, head.through, head.newest is not None, head.newest or 0)


@lru_cache(1_024)  # the cells of one read have few different positions
def unpack_head(raw: bytes) -> Head:
    """Decodes a head position encoded by ``pack_head``."""
    offset, watermark, has_newest, newest_time = _HEAD_STRUCT.unpack(raw)
    return Head(offset, newest_time if has_newest else None, watermark)


def damaged_data_error(description: str) -> DamagedData:
    """Returns the error for corrupt stored data."""
    return DamagedData(f"{description} is damaged", "Materialize the view again with --full.")
