"""Lists the entities that a head's writes have changed, in cells of that head.

Caches learn from it what to invalidate. As ordinary cells, the list needs no support from a store,
and is replicated, moved and dropped with its head. It has each key's bucket, in numbered pages. The
open page is rewritten by every write, and full pages go to a ring, which overwrites the oldest.
"""

from __future__ import annotations

import secrets
import struct
from collections.abc import Iterable
from typing import NamedTuple
from zlib import crc32

from tondo.features.online.store import Cell

BUCKETS = 1 << 20
"""A key's bucket is its CRC-32 modulo this."""
PAGE_BYTES, RING_PAGES = 2_048, 256
OPEN_PAGE_KEY = b"#changes"
"""No entity has such a key, since ``key_bytes`` begins with a letter."""
_RING_KEYS = [b"%s%d" % (OPEN_PAGE_KEY, slot) for slot in range(RING_PAGES)]
CHANGE_LIST_KEYS = frozenset([OPEN_PAGE_KEY, *_RING_KEYS])
_HEADER = struct.Struct("<4q")


class Page(NamedTuple):
    """A part of a list that has all changes between the log offsets ``start`` and ``end``.

    ``buckets`` are little-endian 32-bit integers.
    """

    list_id: int
    start: int
    end: int
    number: int
    buckets: bytes

    @classmethod
    def decode(cls, cell: bytes | None) -> Page | None:
        """Returns the page in a cell, or None if there is no cell."""
        if cell is None:
            return None
        list_id, start, end, number = _HEADER.unpack_from(cell)
        return cls(list_id, start, end, number, cell[_HEADER.size :])


def page_key(number: int) -> bytes:
    """Returns the key of the cell that has a full page, until a later one replaces it."""
    return _RING_KEYS[number % RING_PAGES]


class ChangeList:
    """The list of one writer of a head. The next writer begins a list with another id."""

    def __init__(self) -> None:
        self._open_page: Page | None = None

    def append(self, keys: Iterable[bytes], offset: int) -> list[Cell]:
        """Returns the cells to add to a write that changes ``keys`` and moves to ``offset``."""
        page = self._open_page or Page(secrets.randbits(63), offset, offset, 0, b"")
        added = [crc32(key) % BUCKETS for key in keys]
        buckets = page.buckets + struct.pack(f"<{len(added)}I", *added)
        pages = [
            Page(page.list_id, page.start, offset, number, buckets[at : at + PAGE_BYTES])
            for number, at in enumerate(range(0, len(buckets) + 1, PAGE_BYTES), page.number)
        ]
        self._open_page = open_page = pages.pop()
        cells = [(page_key(each.number), _encode(each)) for each in pages[-RING_PAGES:]]
        return [*cells, (OPEN_PAGE_KEY, _encode(open_page))]


def _encode(page: Page) -> bytes:
    return _HEADER.pack(*page[:-1]) + page.buckets
