"""View version metadata in Redis, cached locally and updated by compare-and-set.

A view's versions are stored in one string, and each piece (a tail or a partition's head) in a hash.
A head temporarily has a second piece, the overlay, while a large flush is merged.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import redis

from tondo.features.errors import Unavailable
from tondo.features.online.catalog import (
    Entries,
    VersionEntry,
    decode_entries,
    encode_entries,
    referenced_files,
)
from tondo.features.online.redis.replication import Replication
from tondo.features.online.redis.scripts import (
    CELL_FIELD_PREFIX,
    COUNT_CELLS_SCRIPT,
    MARKER_FIELD,
    STATUS_DATA_LOST,
    STATUS_STALE,
    UPDATE_VERSIONS_SCRIPT,
)
from tondo.features.online.sealing import damaged_data_error, seal_cell
from tondo.features.online.store import Cell, batch_cells

MAX_ATTEMPTS = 50
"""The maximum number of attempts under contention."""

TAIL, HEAD = "tail", "head"
UNFINISHED_TTL_S = 86_400
"""The TTL of a piece that no version references yet."""
_WRITE_ATTEMPTS = 3


@dataclass(frozen=True, slots=True)
class StoredVersions:
    """A view's versions in raw and decoded form. ``raw`` is None if nothing is stored."""

    raw: bytes | None = None
    entries: Entries = ()


@dataclass(frozen=True, slots=True)
class PendingPiece:
    """A new tail or head to commit atomically with a version update."""

    kind: str
    name: str
    mark: bytes


@dataclass(frozen=True, slots=True)
class BatchLimits:
    """Size limits that prevent a single write from blocking other Redis clients for long."""

    cells: int = 2_000
    size: int = 1 << 20

    def encode_batches(self, cells: Iterable[Cell]) -> Iterator[dict[bytes, bytes]]:
        """Encodes cells for storage and yields them in batches."""
        rows = ((CELL_FIELD_PREFIX + key, seal_cell(key, cell)) for key, cell in cells)
        return batch_cells(rows, self.size, self.cells)


BATCH_LIMITS = BatchLimits()
"""The default limits, small enough for Redis on a shared core to write in milliseconds."""


class VersionCatalog:
    """Reads and updates view versions under a key prefix. Redis errors are not translated."""

    def __init__(self, client: redis.Redis, prefix: bytes, replication: Replication) -> None:
        self.replication = replication
        self._client = client
        self._prefix = prefix
        self._update_script = client.register_script(UPDATE_VERSIONS_SCRIPT)
        self._count_script = client.register_script(COUNT_CELLS_SCRIPT)
        self.seen: dict[str, StoredVersions] = {}
        self._changes_key = b"%s:changed" % prefix
        self._last_changes: dict[str, tuple[bytes | None, int]] = {}

    def key(self, view: str) -> bytes:
        """Returns the Redis key that stores a view's versions."""
        return b"%s:versions:%s" % (self._prefix, view.encode())

    def piece_key(self, name: str) -> bytes:
        """Returns the Redis key that stores a piece."""
        return b"%s:%s" % (self._prefix, name.encode())

    def now(self, view: str) -> StoredVersions:
        """Fetches a view's versions from Redis and updates the cache."""
        raw: Any = self._client.get(self.key(view))
        stored_versions = self.seen.get(view)
        return (
            stored_versions
            if stored_versions is not None and stored_versions.raw == raw
            else self.update_cache(view, raw)
        )

    def update_cache(self, view: str, raw: bytes | None) -> StoredVersions:
        """Decodes, caches and returns a view's versions."""
        stored_versions = self.seen[view] = (
            StoredVersions(raw, decode_entries(raw)) if raw else StoredVersions()
        )
        return stored_versions

    def check_not_lost(self, view: str, raw: bytes | None) -> None:
        """Raises DamagedData if a view's versions are older than some that this process has read.

        A server that restarts empty, or from an old snapshot, otherwise looks healthy. The next
        change, such as the repair, ends the error.
        """
        last_raw, last_time = self._last_changes.get(view, (None, 0))
        if raw == last_raw:
            return
        changed_at: Any = self._client.hget(self._changes_key, self.key(view))
        if raw is None or int(changed_at or 0) < last_time:  # the key is never deleted
            raise damaged_data_error(f"the latest version of view {view}")
        self._last_changes[view] = raw, int(changed_at or 0)

    def change(
        self, view: str, change: Callable[[Entries], Entries], new: PendingPiece | None = None
    ) -> None:
        """Replaces a view's versions and pieces; retries if another process changed them."""
        for _ in range(MAX_ATTEMPTS):
            stored_versions = self.now(view)
            new_entries = change(stored_versions.entries)
            if new_entries == stored_versions.entries:
                self.replication.confirm_writes()  # an earlier attempt may have failed here
                return
            obsolete_pieces = sorted(
                referenced_pieces(stored_versions.entries) - referenced_pieces(new_entries)
            )
            status = self._compare_and_set(
                view, stored_versions, encode_entries(new_entries), new, obsolete_pieces
            )
            if status == STATUS_DATA_LOST:
                raise damaged_data_error(f"the tail of view {view}")
            if status != STATUS_STALE:
                self.replication.confirm_writes()
                return
        raise contention_error(view)

    def _compare_and_set(
        self,
        view: str,
        stored_versions: StoredVersions,
        new_entries: bytes,
        new_piece: PendingPiece | None,
        obsolete_pieces: list[str],
    ) -> int:
        key = self.key(view)
        kind, marker = (new_piece.kind, new_piece.mark) if new_piece else ("", b"")
        new_piece_key = self.piece_key(new_piece.name) if new_piece else key
        status = self._update_script(
            keys=[key, new_piece_key, self._changes_key, *map(self.piece_key, obsolete_pieces)],
            args=[stored_versions.raw or b"", new_entries, kind, marker],
        )
        return int(status)

    def fill(self, name: str, batches: Iterable[Mapping[bytes, bytes]]) -> int:
        """Writes a new piece and returns its number of cells.

        Raises Unavailable if Redis lost data during the write.
        """
        key = self.begin(name)
        # A retried HSET may report no new fields, so this is a lower bound.
        return self.finish(name, sum(self._write_batch(key, batch) for batch in batches))

    def begin(self, name: str) -> bytes:
        """Creates an empty, unfinished piece and returns its key."""
        key = self.piece_key(name)
        with self._client.pipeline(transaction=True) as pipe:
            pipe.hset(key, MARKER_FIELD, b"")
            pipe.expire(key, UNFINISHED_TTL_S)
            pipe.execute()
        return key

    def finish(self, name: str, min_count: int = 0) -> int:
        """Marks a piece as complete and counts its cells. Raises Unavailable if any are lost."""
        count = int(self._count_script(keys=[self.piece_key(name)], args=[min_count]))
        if count == STATUS_DATA_LOST:
            raise lost_write_error()
        return count

    def _write_batch(self, key: bytes, batch: Mapping[bytes, bytes]) -> int:
        return retry_timeouts(lambda: self._client.hset(key, mapping=batch))  # type: ignore[arg-type]


def retry_timeouts[T](write: Callable[[], T]) -> T:
    """Writes a batch, retrying on timeout so that one slow reply does not fail the piece."""
    for _ in range(_WRITE_ATTEMPTS - 1):
        with contextlib.suppress(redis.TimeoutError):
            return write()
    return write()


def lost_write_error() -> Unavailable:
    """Returns the error for a piece that lost cells before it was complete."""
    return Unavailable(
        "Redis lost part of a version while it was being written",
        "Try again. If there was no failover or erasure, set maxmemory-policy to noeviction.",
    )


def split_layers(name: str) -> list[str]:
    """Returns the pieces of a tail or head. An overlay comes first and takes precedence."""
    return name.split(" ")


def referenced_pieces(entries: Iterable[VersionEntry]) -> set[str]:
    """Returns the names of all pieces that the entries reference, including overlays."""
    return {piece for name in referenced_files(entries) for piece in split_layers(name)}


def contention_error(view: str) -> Unavailable:
    """Returns the error for too many concurrent changes to a view's versions."""
    return Unavailable(
        f"cannot read the version list of view {view}: too many concurrent changes",
        "Check whether other processes are publishing this view.",
    )
