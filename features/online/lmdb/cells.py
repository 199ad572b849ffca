# compiled with mypyc
"""Reads and writes checksummed cells and head positions in LMDB."""

from __future__ import annotations

import hashlib
import operator
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Any, Final
from zlib import crc32

from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.provenance import Head, Version
from tondo.features.online.scanning import hashed_key_error
from tondo.features.online.sealing import (
    CRC32_RESIDUE,
    damaged_data_error,
    pack_head,
    seal_cell,
    unpack_head,
    unseal_cell,
)
from tondo.features.online.store import Cell

_MAX_KEY_BYTES: Final = 511  # LMDB's limit
_POSITION_KEY = bytes(_MAX_KEY_BYTES)  # the key of a head's position; no cell has it
_SCAN_CELLS = 1_000

KeyLookup = Callable[[bytes], Any]
"""Looks up a stored key in one file, in one transaction; returns bytes or None."""

ReadSnapshot = tuple[Version, KeyLookup, Sequence[KeyLookup | None], tuple[Head, ...]]
"""A (version, tail getter, head getters, head positions) tuple."""


@dataclass(slots=True)
class HeadFile:
    """The open LMDB file that stores one partition's head.

    ``known`` caches the most recently read position, as stored and decoded. The transaction's id
    cannot be the key: a reader that is interrupted while it begins gets newer data than its id.
    """

    begin: Callable[[], Any]
    known: tuple[bytes, Head] = (b"", Head())


@dataclass(slots=True)
class VersionFiles:
    """A version's open tail and head files.

    ``never`` is the position reported for partitions without a head. ``positions`` caches the last
    result, so that the same tuple is reused until a head advances.
    """

    version: Version
    tail: Callable[[], Any]
    heads: tuple[HeadFile | None, ...]
    never: Head
    positions: tuple[Head, ...] = ()
    lower_layers: tuple[Callable[[], Any], ...] = ()

    def open_snapshot(self) -> ReadSnapshot:
        """Opens a snapshot of the version, which stays readable while it is referenced."""
        get_tail_cell = self.tail().get
        for begin_txn in self.lower_layers:
            get_tail_cell = _with_fallback(get_tail_cell, begin_txn().get)
        if not self.heads:
            return self.version, get_tail_cell, (), ()
        head_getters: list[KeyLookup | None] = []
        positions = []
        for head in self.heads:
            if head is None:
                head_getters.append(None)
                positions.append(self.never)
                continue
            get_head_cell = head.begin().get
            raw = get_head_cell(_POSITION_KEY)
            known_raw, position = head.known
            if raw != known_raw:  # decoding costs more than everything else here
                position = _decode_position(raw)
                head.known = raw, position
            head_getters.append(get_head_cell)
            positions.append(position)
        cached_positions = self.positions
        if not cached_positions or any(map(operator.is_not, positions, cached_positions)):
            cached_positions = self.positions = tuple(positions)
        return self.version, get_tail_cell, head_getters, cached_positions


def _with_fallback(upper: KeyLookup, lower: KeyLookup) -> KeyLookup:
    # A stored cell ends with its checksum, so it is never empty.
    return lambda key: upper(key) or lower(key)


def find_cells(snapshot: ReadSnapshot, key: bytes) -> EntityCells:
    """Looks up an entity's cells. Raises DamagedData if a cell is corrupt."""
    version, get_tail_cell, head_getters, positions = snapshot
    lmdb_key = key if 0 < len(key) < _MAX_KEY_BYTES else to_lmdb_key(key)
    crc_seed = crc32(key)
    cell = get_tail_cell(lmdb_key)
    if cell is not None:
        if crc32(cell, crc_seed) != CRC32_RESIDUE:
            raise damaged_data_error(f"a cell of view {version.view}")
        cell = cell[:-4]
    if not head_getters:
        return EntityCells(version, cell)
    cells = []
    for get_head_cell in head_getters:
        raw = None if get_head_cell is None else get_head_cell(lmdb_key)
        if raw is not None:
            if crc32(raw, crc_seed) != CRC32_RESIDUE:
                raise damaged_data_error(f"a cell of view {version.view}")
            raw = raw[:-4]
        cells.append(raw)
    return EntityCells(version, cell, tuple(cells), positions)


def scan_cells(environment: Any, view: str) -> Iterator[Cell]:
    """Yields the cells of a tail layer or head. Raises BadInput for a key that was hashed.

    Each batch has its own transaction, because a head's file grows while one is open.
    """
    next_key = b"\0"
    while True:
        with environment.begin() as txn:
            cursor = txn.cursor()
            rows = list(islice(cursor, _SCAN_CELLS)) if cursor.set_range(next_key) else []
        is_last = len(rows) < _SCAN_CELLS
        if not is_last:
            next_key, _ = rows.pop()
        for key, raw in rows:
            if len(key) < _MAX_KEY_BYTES:
                yield key, unseal_cell(key, raw, f"a cell of view {view}")
            elif key != _POSITION_KEY:
                raise hashed_key_error(view, _MAX_KEY_BYTES - 1)
        if is_last:
            return


def to_lmdb_key(key: bytes) -> bytes:
    """Returns a valid LMDB key. Empty and long keys are hashed to a reserved length."""
    if 0 < len(key) < _MAX_KEY_BYTES:
        return key
    return (hashlib.sha256(key).digest() * 16)[:_MAX_KEY_BYTES]


def to_lmdb_row(cell: Cell) -> tuple[bytes, bytes]:
    """Returns the key and value under which a cell is stored."""
    key, data = cell
    return to_lmdb_key(key), seal_cell(key, data)


def _decode_position(raw: bytes | None) -> Head:
    """Decodes a head's position. Raises DamagedData if it is missing or corrupt."""
    if raw is None or crc32(raw, crc32(_POSITION_KEY)) != CRC32_RESIDUE:
        raise damaged_data_error("a head's log position")
    return unpack_head(raw[:-4])


def write_to_head(environment: Any, rows: list[tuple[bytes, bytes]], head: Head) -> None:
    """Writes cells and position in one transaction, unless the stored offset is higher."""
    environment.reader_check()
    packed_position = pack_head(head)
    with environment.begin(write=True) as txn:
        if txn.stat()["entries"] and head.offset < _decode_position(txn.get(_POSITION_KEY)).offset:
            return
        txn.cursor().putmulti(rows)
        txn.put(_POSITION_KEY, seal_cell(_POSITION_KEY, packed_position))
