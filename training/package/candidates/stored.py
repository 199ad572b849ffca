"""Keeps an index's file in the online store, as a view whose cells are a header and chunks.

It is then published atomically, and reaches other nodes, regions and followers like any view.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain
from typing import Any

import orjson

from tondo.features.durations import FOREVER
from tondo.features.errors import BadInput, DamagedData, Unavailable
from tondo.features.online.placement.store import PlacedStore
from tondo.features.online.provenance import Version
from tondo.features.online.scanning import read_version, version_changed_error
from tondo.features.online.store import Cell, OnlineReads, OnlineStore
from tondo.training.package.candidates.index import ItemIndex
from tondo.training.package.candidates.index_file import encode_index
from tondo.training.package.candidates.plan import CandidatePlan

INDEX_FORMAT = 1
_HEADER_KEY = b"#header"
_CHUNK_BYTES, _CHUNKS_PER_READ = 32 << 10, 16
"""Small enough not to delay the requests that read the same server."""


@dataclass(frozen=True, slots=True)
class IndexHeader:
    """Describes the current version of an index.

    Attributes:
        digest: The file's SHA-256.
        max_chunks: The most that any version had. A server may still have dropped ones.
        inputs: The state of each table that it was built from.
    """

    version: Version
    digest: str
    chunks: int
    max_chunks: int
    inputs: Mapping[str, Any]


def read_header(store: OnlineReads, online_id: str) -> IndexHeader | None:
    """Returns None if the index was never built, or was dropped. Raises Unavailable."""
    (cells,) = store.read([(online_id, _HEADER_KEY)], FOREVER)
    if cells is None:
        raise Unavailable(f"the online store did not respond for {online_id}", "Run: tondo doctor")
    if cells.version is None or cells.tail is None:
        return None
    data = orjson.loads(cells.tail)
    if data.pop("format") > INDEX_FORMAT:
        raise BadInput(f"{online_id} was written by a newer release", "Upgrade Tondo.")
    digest = bytes.fromhex(data.pop("digest")).hex()  # it becomes a file's name
    return IndexHeader(cells.version, digest, **data)


def usable_header(store: OnlineReads, online_id: str) -> IndexHeader | None:
    """Like ``read_header``, but also returns None after a loss of data or an interrupted purge."""
    with suppress(DamagedData):
        header = read_header(store, online_id)
        if header and read_version(store, header.version, [_chunk_key(0)])[0].tail:
            return header
    return None


def read_chunks(store: OnlineReads, header: IndexHeader) -> Iterator[bytes]:
    """Yields the file's content. Raises Unavailable if it is being replaced."""
    keys = [*map(_chunk_key, range(header.chunks))]
    for start in range(0, len(keys), _CHUNKS_PER_READ):
        for cells in read_version(store, header.version, keys[start : start + _CHUNKS_PER_READ]):
            if cells.tail is None:
                raise version_changed_error(header.version)
            yield cells.tail


def publish_index(
    store: OnlineStore,
    plan: CandidatePlan,
    index: ItemIndex,
    cut: int,
    inputs: Mapping[str, Any] | None = None,
    *,
    purge: bool = False,
) -> None:
    """Replaces an index. ``purge`` first erases all earlier ones, while nodes use their copies."""
    content, max_chunks = memoryview(encode_index(index)), _max_chunks(store, plan.index_id)
    count = math.ceil(len(content) / _CHUNK_BYTES)
    header = {
        "format": INDEX_FORMAT,
        "digest": hashlib.sha256(content).hexdigest(),
        "chunks": count,
        "max_chunks": max(count, max_chunks),
        "inputs": inputs or {},
    }
    if purge:
        _purge(store, plan.index_id, max(count, max_chunks))
    chunks = (
        (_chunk_key(n), bytes(content[n * _CHUNK_BYTES :][:_CHUNK_BYTES])) for n in range(count)
    )
    _replace(store, plan.index_id, cut, chain(chunks, [(_HEADER_KEY, orjson.dumps(header))]))


def drop_index(store: OnlineStore, online_id: str) -> None:
    """Leaves only an empty version, since a store cannot drop a view's current one."""
    _purge(store, online_id, _max_chunks(store, online_id))
    _replace(store, online_id, 0, ())


def is_dropped(store: OnlineReads, online_id: str) -> bool:
    """Whether ``drop_index`` was the last change."""
    return [version.cut for version in store.versions(online_id)] == [0]


def _replace(store: OnlineStore, online_id: str, cut: int, cells: Iterable[Cell]) -> None:
    number = max((each.number for each in store.versions(online_id)), default=0) + 1
    if isinstance(store, PlacedStore):
        number = store.begin_load(online_id).number
    version = Version(online_id, number, cut)
    store.write_tail(version, cells)
    store.publish(version)
    for old_version in store.versions(online_id)[1:]:
        store.drop(old_version)


def _purge(store: OnlineStore, online_id: str, chunks: int) -> None:
    store.erase(online_id, [*map(_chunk_key, range(chunks))])


def _max_chunks(store: OnlineReads, online_id: str) -> int:
    with suppress(DamagedData):
        if header := read_header(store, online_id):
            return header.max_chunks
    return 0


def _chunk_key(number: int) -> bytes:
    return b"#%08d" % number
