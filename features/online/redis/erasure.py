"""Erases entities from a view's data in Redis, including the persistence files.

Cells are removed from tails and heads atomically, and the cell counts are updated. Redis then
rewrites its files. A marker key records the pending rewrite, in case the erasure is interrupted
or the server does not allow rewrites.
"""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Collection

import redis

from tondo.features.online.catalog import (
    Entries,
    VersionEntry,
    encode_entries,
    mark_all_erased,
    referenced_files,
)
from tondo.features.online.redis.scripts import CELL_FIELD_PREFIX, DISCARD_SCRIPT, ERASE_SCRIPT
from tondo.features.online.redis.versions import HEAD, TAIL, StoredVersions, VersionCatalog
from tondo.features.system.redis_server import FILES_NOT_REWRITTEN, rewrite_persistence_files

_UNREACHABLE_COPIES = "Redis replicas and backups: erased data remains until they are replaced"


class CellEraser:
    """Erases entities from the tails and heads stored in Redis."""

    def __init__(self, client: redis.Redis, versions: VersionCatalog) -> None:
        self._client = client
        self._versions = versions
        self._marker_key = versions.piece_key("erasing")
        self._erase_script = client.register_script(ERASE_SCRIPT)
        self._discard_script = client.register_script(DISCARD_SCRIPT)

    def plan(self, entries: Entries, keys: Collection[bytes]) -> tuple[Entries, int]:
        """Returns the view's post-erasure entries and the number of cells to delete."""
        if not keys:
            return entries, 0
        fields = [CELL_FIELD_PREFIX + key for key in keys]
        names = sorted(referenced_files(entries))
        with self._client.pipeline(transaction=False) as pipe:  # ``apply`` detects changes
            for name in names:
                pipe.hmget(self._versions.piece_key(name), fields)
            counts = [sum(cell is not None for cell in row) for row in pipe.execute()]
        erased_counts = dict(zip(names, counts, strict=True))
        new_entries = tuple(_reduce_tail_size(entry, erased_counts) for entry in entries)
        return mark_all_erased(new_entries), sum(counts)

    def apply(
        self, view: str, known: StoredVersions, after: Entries, keys: Collection[bytes]
    ) -> bool:
        """Deletes the cells atomically. Returns False if the versions changed concurrently."""
        tails = [layer for entry in after for layer in entry.layers]
        heads = [name for entry in after for name in entry.heads if name is not None]
        piece_names = [*(tail.name for tail in tails), *heads]
        fields = [CELL_FIELD_PREFIX + key for key in keys]
        return bool(
            self._erase_script(
                keys=[
                    self._versions.key(view),
                    self._marker_key,
                    *map(self._versions.piece_key, piece_names),
                ],
                args=[
                    known.raw or b"",
                    encode_entries(after),
                    len(tails),
                    *(t.size for t in tails),
                    *fields,
                ],
            )
        )

    def finish(self) -> None:
        """Deletes unfinished pieces and rewrites the persistence files to purge erased data."""
        for kind in (TAIL, HEAD):
            prefix = self._versions.piece_key(f"{kind}:")
            for name in keys_with_prefix(self._client, prefix):
                self._discard_script(keys=[prefix + name, self._marker_key])
        if self.is_rewrite_pending():
            is_rewritten = rewrite_persistence_files(self._client)
            if self._versions.replication.purge_replicas() and is_rewritten:
                self._client.delete(self._marker_key)

    def is_rewrite_pending(self) -> bool:
        """Whether Redis's files may still contain erased cells."""
        return bool(self._client.exists(self._marker_key))


def describe_remains(is_rewrite_pending: bool) -> tuple[str, ...]:
    """Describes where Redis may still have erased data."""
    return (_UNREACHABLE_COPIES, *([FILES_NOT_REWRITTEN] if is_rewrite_pending else []))


def keys_with_prefix(client: redis.Redis, prefix: bytes) -> list[bytes]:
    """Returns all keys that start with ``prefix``, with the prefix stripped."""
    pattern = re.sub(rb"([*?\[\]\\])", rb"\\\1", prefix) + b"*"
    return [bytes(key)[len(prefix) :] for key in client.scan_iter(pattern, count=1_000)]


def _reduce_tail_size(entry: VersionEntry, erased_counts: dict[str, int]) -> VersionEntry:
    return entry.with_layers(
        dataclasses.replace(layer, size=layer.size - erased_counts[layer.name])
        for layer in entry.layers
    )
