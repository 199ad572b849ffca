"""Searches every file under a folder for a string, including inside compressed data."""

from __future__ import annotations

import gzip
import json
import mmap
import os
import sqlite3
import zipfile
import zlib
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import closing, nullcontext
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import orjson
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.governance.erasure.policy.matching import KeyMatch, KeyMatcher
from tondo.app.governance.erasure.service.runtime import retry
from tondo.features.values.keys import key_bytes

_INCOMPLETE_FILE_ERRORS = (pa.ArrowInvalid, zlib.error, EOFError, sqlite3.OperationalError)
_WRITE_TIMEOUT_S = 10.0
_MIN_MAPPED_BYTES = 64 << 20
MIN_PATTERN_BYTES = 12
"""The minimum search string length in bytes. Shorter strings can match by chance."""


@dataclass(frozen=True, slots=True)
class KeySearchResult:
    """The result of a search: totals, matching files and unreadable files.

    ``unsure`` lists files where the match may be a substring of a different key.
    """

    files: int
    bytes: int
    found: tuple[str, ...]
    unreadable: tuple[str, ...]
    unsure: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class KeyPatterns:
    """The search patterns for a key. Each is long enough to avoid accidental matches.

    A composite key is matched only in its full binary encoding, because its components may occur in
    other keys. ``longer`` lists other keys that contain this key as a substring.
    """

    texts: tuple[str, ...] = ()
    raw: tuple[bytes, ...] = ()
    longer: frozenset[str] = frozenset()

    @classmethod
    def from_keys(cls, keys: Iterable[Sequence[Any]]) -> KeyPatterns:
        """Builds one search pattern for each key that is long enough."""
        long_keys = [
            key
            for key in keys
            if any(isinstance(v, str) and len(v.encode()) >= MIN_PATTERN_BYTES for v in key)
        ]
        return cls(
            tuple(key[0] for key in long_keys if len(key) == 1),
            tuple(filter(None, (key_bytes(key) for key in long_keys if len(key) > 1))),
        )

    def __len__(self) -> int:
        return len(self.texts) + len(self.raw)


def search(
    root: Path,
    needles: KeyPatterns,
    progress: Callable[[int, int], None],
    spared: Collection[Path] = (),
    *,
    is_live: bool = False,
) -> KeySearchResult:
    """Searches the names and contents of all files below a folder, except ``spared`` paths.

    With ``is_live``, a file that is still being written is given time to finish.
    """
    key_strings = needles.texts
    entries = (Path(folder, name) for folder, _, names in os.walk(root) for name in names)
    files = (p for p in entries if p.is_file() and not p.is_symlink())
    paths = sorted(p for p in files if not any(part in spared for part in (p, *p.parents)))
    matches, possible_matches, unreadable_files, size = [], [], [], 0
    encodings = list(
        dict.fromkeys(
            [*needles.raw, *(encoding for text in key_strings for encoding in _encodings(text))]
        )
    )
    matcher = KeyMatcher(
        encodings, (encoding for text in needles.longer for encoding in _encodings(text))
    )
    for index, path in enumerate(paths):
        name, masked_name = _mask_path(path.relative_to(root), matcher)
        progress(index, len(paths))
        try:
            size += path.stat().st_size
            match = matcher.match(os.fsencode(name), is_value=True)
            match = (
                match
                if match is KeyMatch.KEY
                else max(
                    match,
                    retry(
                        partial(_match_file, path, matcher),
                        _INCOMPLETE_FILE_ERRORS,
                        _WRITE_TIMEOUT_S * is_live,
                    ),
                )
            )
            if match is KeyMatch.KEY or (match and needles.raw):  # raw keys are length-prefixed
                matches.append(masked_name)
            elif match is KeyMatch.UNSURE:
                possible_matches.append(masked_name)
        except FileNotFoundError:
            continue
        except (
            OSError,
            pa.ArrowException,
            sqlite3.Error,
            zlib.error,
            EOFError,
            zipfile.BadZipFile,
        ) as error:
            unreadable_files.append(f"{masked_name}: {type(error).__name__}")
    return KeySearchResult(
        len(paths), size, tuple(matches), tuple(unreadable_files), tuple(possible_matches)
    )


def _mask_path(path: Path, matcher: KeyMatcher) -> tuple[str, str]:
    """Returns a pair: the path as a string, and a copy with the search strings masked."""
    name = masked_name = str(path)
    patterns = {pattern for _, pattern in matcher.patterns.find(os.fsencode(name))}
    for pattern in sorted(patterns, key=len, reverse=True):
        masked_name = masked_name.replace(os.fsdecode(pattern), "<key>")
    return name, masked_name


def _encodings(text: str) -> list[bytes]:
    """Returns a string's possible encodings: UTF-8, both JSON forms, and Python's escapes."""
    utf8_bytes = text.encode()
    escaped_bytes = text.encode("ascii", "backslashreplace")
    return [utf8_bytes, orjson.dumps(text)[1:-1], json.dumps(text)[1:-1].encode(), escaped_bytes]


def _match_file(path: Path, matcher: KeyMatcher) -> KeyMatch:
    # Small files are read, because a mapped file that another process truncates causes a crash.
    with (
        path.open("rb") as file,
        nullcontext(file.read())
        if path.stat().st_size < _MIN_MAPPED_BYTES
        else mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data,
    ):
        magic, raw_match = data[:4], matcher.match(data)
        if magic == b"PAR1":
            # Compression cuts longer keys into pieces, which can look like the key.
            return _match_parquet(path, matcher) or raw_match
        unpack = _READERS_BY_MAGIC.get(magic) or _READERS_BY_MAGIC.get(magic[:2])
        if unpack is None or raw_match is KeyMatch.KEY:
            return raw_match
        return max([raw_match, *map(matcher.match, unpack(path, data))])


def _match_parquet(path: Path, matcher: KeyMatcher) -> KeyMatch:
    """Searches the decoded values of a Parquet file, and its column names and metadata."""
    with pq.ParquetFile(path, pre_buffer=False) as file:
        values = {
            value
            for batch in file.iter_batches()
            for column in batch.columns
            for leaf in _leaf_arrays(column)
            for value in leaf.filter(matcher.patterns.row_mask(leaf)).unique().to_pylist()
        }
        metadata = file.metadata.metadata or {}
        values.update(file.schema.names, metadata, metadata.values())
    encoded_values = (value.encode() if isinstance(value, str) else value for value in values)
    return max(
        (matcher.match(value, is_value=True) for value in encoded_values), default=KeyMatch.NONE
    )


def _leaf_arrays(array: Any) -> Iterator[Any]:
    """Recursively yields the string and binary arrays nested in an Arrow array."""
    arrow_type = array.type
    if pa.types.is_map(arrow_type):
        yield from _leaf_arrays(array.keys)
        yield from _leaf_arrays(array.items)
    elif pa.types.is_list(arrow_type) or pa.types.is_large_list(arrow_type):
        yield from _leaf_arrays(array.flatten())
    elif pa.types.is_struct(arrow_type):
        for child in array.flatten():
            yield from _leaf_arrays(child)
    elif pa.types.is_dictionary(arrow_type):
        yield from _leaf_arrays(array.dictionary)
    elif any(is_string_type(arrow_type) for is_string_type in _STRING_TYPE_CHECKS):
        yield array


_STRING_TYPE_CHECKS = (
    pa.types.is_string,
    pa.types.is_large_string,
    pa.types.is_binary,
    pa.types.is_large_binary,
)


def _read_gzip(path: Path, data: Any) -> Iterator[bytes]:
    with gzip.open(path) as file:
        yield file.read()


def _read_zip(path: Path, data: Any) -> Iterator[bytes]:
    with zipfile.ZipFile(path) as archive:
        for name in archive.namelist():
            yield archive.read(name)


def _read_sqlite(path: Path, data: Any) -> Iterator[bytes]:
    """Yields a SQLite database's strings and blobs, which may span pages in the raw file."""
    with closing(sqlite3.connect(f"{path.as_uri()}?mode=ro", uri=True)) as database:
        names = database.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall()
        for (name,) in names:
            escaped_name = str(name).replace('"', '""')
            for row in database.execute(f'SELECT * FROM "{escaped_name}"'):
                yield from (v.encode() if isinstance(v, str) else v for v in row
                            if isinstance(v, str | bytes))  # fmt: skip


def _read_avro(path: Path, data: Any) -> Iterator[bytes]:
    """Yields an Avro file's decompressed blocks, splitting on the 16-byte sync marker."""
    content = bytes(data)
    sync_marker = content[-16:]
    for block in content.split(sync_marker)[1:-1]:
        _, offset = _read_varint(block, 0)
        size, offset = _read_varint(block, offset)
        payload = block[offset : offset + size]
        yield zlib.decompress(payload, wbits=-15) if b"deflate" in content[:65_536] else payload


def _read_varint(data: bytes, offset: int) -> tuple[int, int]:
    """Decodes a zigzag varint and returns its value and the next offset."""
    value, shift = 0, 0
    while True:
        byte = data[offset]
        value |= (byte & 0x7F) << shift
        offset, shift = offset + 1, shift + 7
        if byte < 0x80:
            return (value >> 1) ^ -(value & 1), offset


_READERS_BY_MAGIC: dict[bytes, Callable[[Path, Any], Iterator[bytes]]] = {
    b"\x1f\x8b": _read_gzip,
    b"PK": _read_zip,
    b"Obj\x01": _read_avro,
    b"SQLi": _read_sqlite,
}
