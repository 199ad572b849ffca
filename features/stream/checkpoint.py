"""Atomically stores a stream partition's state and log offset.

A checkpoint is an LMDB environment. Its key-value pairs (cells) are grouped into namespaces
(spaces). The ``own`` table stores the offset and metadata, ``spaces`` maps space names to numeric
prefixes, and ``cells`` stores all cells under prefixed keys. The number of spaces is unlimited.
"""

from __future__ import annotations

import hashlib
import mmap
import os
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import lmdb

from tondo.features.errors import BadInput, Conflict, DamagedData, Unavailable
from tondo.features.system.files import sync_folder, sync_path

# This only reserves address space. The file is sparse, so unused pages take no disk space.
_MAP_SIZE_BYTES = 1 << 38
_OFFSET_KEY = b"offset"
_NEXT_SPACE_KEY = b"next space"
_META_PREFIX = b"meta:"
_INLINE_KEY_TAG, _HASHED_KEY_TAG = b"\0", b"\1"
# LMDB's keys have at most 511 bytes: 4 for the space, 1 for the kind.
_MAX_INLINE_KEY_BYTES = 506

DATA_FILE = "data.mdb"
"""The file name of the checkpoint's LMDB database."""
_LOCK_FILE, _COPY_DIR, _DAMAGED_MARKER = "lock.mdb", "copy", "damaged"

_Change = tuple[bytes, bytes | None]
CellPredicate = Callable[[str, bytes, bytes], bool]
"""A function of (space, key, value) that returns True if the cell should be removed."""


class Checkpoint:
    """The persistent state of one stream partition. Only one process may write at a time.

    Every method raises Unavailable if the storage fails and DamagedData if the file is damaged.
    Opening a checkpoint twice in the same process raises Conflict.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        with self._translate_errors():
            path.mkdir(parents=True, exist_ok=True)
            if (path / _DAMAGED_MARKER).exists():
                raise lmdb.CorruptedError("an earlier read detected corruption")
            self._env = lmdb.open(str(path), map_size=_MAP_SIZE_BYTES, max_dbs=3, max_spare_txns=4)
            self._env.reader_check()
            self._metadata_db = self._env.open_db(b"own")
            self._spaces_db = self._env.open_db(b"spaces")
            self._cells_db = self._env.open_db(b"cells")
        self._last_offset = self.offset()

    @property
    def folder(self) -> Path:
        """The checkpoint's folder."""
        return self._path

    def offset(self) -> int:
        """Returns the offset of the saved state, or 0 if nothing was saved."""
        with self._transaction() as txn:
            return _decode_int(txn.get(_OFFSET_KEY, db=self._metadata_db))

    def get_metadata(self, name: str) -> bytes | None:
        """Returns the metadata last saved under this name."""
        with self._transaction() as txn:
            value: bytes | None = txn.get(_META_PREFIX + name.encode(), db=self._metadata_db)
            return value

    def spaces(self) -> tuple[str, ...]:
        """Returns the names of all key spaces, in sorted order."""
        with self._transaction() as txn, txn.cursor(db=self._spaces_db) as cursor:
            return tuple(name.decode() for name in cursor.iternext(values=False))

    def get(self, space: str, keys: Sequence[bytes]) -> list[bytes | None]:
        """Returns each key's value, or None for a missing key."""
        with self._transaction() as txn:
            prefix = txn.get(space.encode(), db=self._spaces_db)
            if prefix is None:
                return [None] * len(keys)
            inline_prefix, cells_db = prefix + _INLINE_KEY_TAG, self._cells_db
            return [
                txn.get(inline_prefix + key, None, cells_db)
                if len(key) <= _MAX_INLINE_KEY_BYTES
                else self._read_value(txn, prefix, key)
                for key in keys
            ]

    def scan(self, space: str) -> Iterator[tuple[bytes, bytes]]:
        """Yields a consistent snapshot of a space's keys and values, in arbitrary order."""
        with self._transaction() as txn:
            prefix = txn.get(space.encode(), db=self._spaces_db)
            if prefix is not None:
                yield from self._iter_cells(txn, prefix)

    def save(
        self,
        offset: int,
        changes: Mapping[str, Iterable[_Change]],
        meta: Mapping[str, bytes] | None = None,
        expected_meta: Mapping[str, bytes | None] | None = None,
    ) -> None:
        """Saves the offset, changes and metadata in one durable transaction.

        ``changes`` maps each space to (key, value) pairs, where a value of None deletes the key.
        Raises Conflict if another process has saved in the meantime, because the states of two
        processors must not be mixed. ``expected_meta`` also detects saves at the same offset.
        """
        with self._transaction(write=True) as txn:
            self._check_single_writer(txn)
            self._check_metadata(txn, expected_meta or {})
            for space, cells in changes.items():
                self._apply_changes(txn, self._ensure_prefix(txn, space), cells)
            for name, value in (meta or {}).items():
                txn.put(_META_PREFIX + name.encode(), value, db=self._metadata_db)
            txn.put(_OFFSET_KEY, _encode_int(offset), db=self._metadata_db)
        self._last_offset = offset

    def check_metadata(self, expected_meta: Mapping[str, bytes | None]) -> None:
        """Raises Conflict if another process has changed this metadata."""
        with self._transaction() as txn:
            self._check_metadata(txn, expected_meta)

    def drop(self, space: str) -> None:
        """Deletes a space and its cells, if the space exists.

        Raises Conflict if another process has saved in the meantime.
        """
        with self._transaction(write=True) as txn:
            self._check_single_writer(txn)
            prefix = txn.get(space.encode(), db=self._spaces_db)
            if prefix is not None:
                txn.delete(space.encode(), db=self._spaces_db)
                self._delete_prefix(txn, prefix)

    def copy_to(self, path: Path, should_erase: CellPredicate) -> int:
        """Copies the checkpoint without the matching cells. Returns the number omitted."""
        shutil.rmtree(path, ignore_errors=True)
        omitted_count = 0
        with (
            self._transaction() as txn,
            Checkpoint(path) as copy,
            copy._transaction(write=True) as copy_txn,
        ):
            for table, copy_table in (
                (self._metadata_db, copy._metadata_db),
                (self._spaces_db, copy._spaces_db),
            ):
                for name, value in txn.cursor(db=table):
                    copy_txn.put(name, value, db=copy_table)
            space_names = {number: name.decode() for name, number in txn.cursor(db=self._spaces_db)}
            for stored_key, stored_value in txn.cursor(db=self._cells_db):
                space = space_names.get(stored_key[:4])
                if space is not None and should_erase(
                    space, *_decode_cell(stored_key[4:], stored_value)
                ):
                    omitted_count += 1
                else:
                    copy_txn.put(stored_key, stored_value, db=copy._cells_db, append=True)
        return omitted_count

    @contextmanager
    def copied(self) -> Iterator[Path]:
        """Yields a temporary folder with a consistent checkpoint copy. Saves are not blocked."""
        folder = self._path / _COPY_DIR
        with self._translate_errors():
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir()
            self._env.copy(str(folder), compact=True)
        try:
            yield folder
        finally:
            shutil.rmtree(folder, ignore_errors=True)

    def close(self) -> None:
        """Closes the checkpoint file."""
        self._env.close()

    def __enter__(self) -> Checkpoint:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _check_single_writer(self, txn: Any) -> None:
        offset = _decode_int(txn.get(_OFFSET_KEY, db=self._metadata_db))
        if offset != self._last_offset:
            raise Conflict(
                f"another process moved checkpoint {self._path} from offset "
                f"{self._last_offset} to {offset}",
                "Stop this process. A newer process has taken over the partition.",
            )

    def _check_metadata(self, txn: Any, expected_meta: Mapping[str, bytes | None]) -> None:
        for name, value in expected_meta.items():
            if txn.get(_META_PREFIX + name.encode(), db=self._metadata_db) != value:
                raise Conflict(
                    f"another process changed the {name} in checkpoint {self._path}",
                    "Stop this process. A newer process has taken over the partition.",
                )

    def _ensure_prefix(self, txn: Any, space: str) -> bytes:
        """Returns a space's number, assigning one if needed. Numbers are never reused."""
        name = space.encode()
        existing_prefix: bytes | None = txn.get(name, db=self._spaces_db)
        if existing_prefix is not None:
            return existing_prefix
        space_id = _decode_int(txn.get(_NEXT_SPACE_KEY, db=self._metadata_db))
        prefix = space_id.to_bytes(4, "big")
        txn.put(_NEXT_SPACE_KEY, _encode_int(space_id + 1), db=self._metadata_db)
        txn.put(name, prefix, db=self._spaces_db)
        return prefix

    def _apply_changes(self, txn: Any, prefix: bytes, cells: Iterable[_Change]) -> None:
        # A cursor need not search the tree again for a key near the previous one.
        with txn.cursor(db=self._cells_db) as cursor:
            for key, value in cells:
                stored_key = prefix + _encode_key(key)
                if value is not None:
                    cursor.put(stored_key, _encode_value(key, value))
                elif cursor.set_key(stored_key):
                    cursor.delete()

    def _read_value(self, txn: Any, prefix: bytes, key: bytes) -> bytes | None:
        stored_key = _encode_key(key)
        stored_value = txn.get(prefix + stored_key, db=self._cells_db)
        return None if stored_value is None else _decode_cell(stored_key, stored_value)[1]

    def _iter_cells(self, txn: Any, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
        with txn.cursor(db=self._cells_db) as cursor:
            has_more = cursor.set_range(prefix)
            while has_more and cursor.key().startswith(prefix):
                yield _decode_cell(cursor.key()[4:], cursor.value())
                has_more = cursor.next()

    def _delete_prefix(self, txn: Any, prefix: bytes) -> None:
        with txn.cursor(db=self._cells_db) as cursor:
            has_more = cursor.set_range(prefix)
            while has_more and cursor.key().startswith(prefix):
                has_more = cursor.delete() and bool(cursor.key())

    @contextmanager
    def _transaction(self, write: bool = False) -> Iterator[Any]:
        with self._translate_errors(), self._env.begin(write=write) as txn:
            yield txn

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        """Translates LMDB errors into Tondo errors."""
        try:
            yield
        except lmdb.BadValsizeError as error:
            raise BadInput(f"a key in checkpoint {self._path} is too long: {error}") from error
        except (lmdb.CorruptedError, lmdb.InvalidError, lmdb.PageNotFoundError) as error:
            with suppress(OSError):
                (self._path / _DAMAGED_MARKER).touch()  # makes the next process fail on open
            raise DamagedData(
                f"checkpoint {self._path} is damaged: {error}",
                "Remove the checkpoint to recompute the state from the event log.",
            ) from error
        except (lmdb.Error, OSError) as error:
            raise self._translate_error(error) from error

    def _translate_error(self, error: Exception) -> Conflict | Unavailable:
        if "already open in this process" in str(error):
            return Conflict(
                f"checkpoint {self._path} is already open in this process",
                "Close the open checkpoint first, or reuse it.",
            )
        return Unavailable(
            f"checkpoint {self._path} cannot be accessed: {error}",
            "Check that the disk is not full and that the files are readable and writable.",
        )


def replace_checkpoint(path: Path, file: Path) -> None:
    """Atomically replaces the checkpoint at ``path`` with a copy of ``file``.

    The checkpoint must be closed in all processes. Raises OSError on a storage failure.
    """
    copy_dir = path / _COPY_DIR
    shutil.rmtree(copy_dir, ignore_errors=True)
    copy_dir.mkdir(parents=True)
    shutil.copyfile(file, copy_dir / DATA_FILE)
    _install_copy(path)
    (path / _DAMAGED_MARKER).unlink(missing_ok=True)


def erase_cells(
    path: Path, should_erase: CellPredicate, byte_patterns: Sequence[bytes] = ()
) -> int:
    """Erases matching cells from a closed checkpoint and returns their count.

    LMDB retains deleted data until it is overwritten, so the file is rewritten if any cell matches
    or if the file contains any byte string in ``byte_patterns``. The replacement is atomic. Raises
    the same errors as Checkpoint.
    """
    if not (path / DATA_FILE).exists():
        return 0
    with Checkpoint(path) as checkpoint:
        erased_count = checkpoint.copy_to(path / _COPY_DIR, should_erase)
    if erased_count or _contains_any(path / DATA_FILE, byte_patterns):
        _install_copy(path)
    shutil.rmtree(path / _COPY_DIR, ignore_errors=True)
    return erased_count


def _install_copy(path: Path) -> None:
    """Moves the prepared copy over the checkpoint file and removes the stale lock file."""
    sync_path(path / _COPY_DIR / DATA_FILE)
    (path / _LOCK_FILE).unlink(missing_ok=True)
    os.replace(path / _COPY_DIR / DATA_FILE, path / DATA_FILE)
    shutil.rmtree(path / _COPY_DIR)
    sync_folder(path)


def _contains_any(path: Path, byte_patterns: Sequence[bytes]) -> bool:
    with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
        return any(data.find(pattern) >= 0 for pattern in byte_patterns)


def _encode_key(key: bytes) -> bytes:
    """Encodes a key for LMDB, replacing a long key with its digest."""
    return (
        _INLINE_KEY_TAG + key
        if len(key) <= _MAX_INLINE_KEY_BYTES
        else _HASHED_KEY_TAG + hashlib.sha256(key).digest()
    )


def _encode_value(key: bytes, value: bytes) -> bytes:
    """Encodes a value, prefixing the full key if the key is stored as a digest."""
    return value if len(key) <= _MAX_INLINE_KEY_BYTES else len(key).to_bytes(4, "big") + key + value


def _decode_cell(stored_key: bytes, stored_value: bytes) -> tuple[bytes, bytes]:
    if stored_key.startswith(_INLINE_KEY_TAG):
        return stored_key[1:], stored_value
    end = 4 + int.from_bytes(stored_value[:4], "big")
    return stored_value[4:end], stored_value[end:]


def _encode_int(number: int) -> bytes:
    return number.to_bytes(8, "big")


def _decode_int(data: bytes | None) -> int:
    return int.from_bytes(data or b"", "big")
