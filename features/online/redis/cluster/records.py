"""A view's record, which lists its versions, and of which every shard has a copy.

A change is decided by a compare-and-set in the view's home shard, and succeeds once all shards have
it. It builds on the newest copy anywhere, so it also restores the copies that a node has lost.
"""

from __future__ import annotations

import random
import secrets
import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace

import orjson

from tondo.features.errors import DamagedData, Unavailable
from tondo.features.online.catalog import Entries, decode_entries, encode_entries, referenced_files
from tondo.features.online.redis.cluster.nodes import ClusterNodes
from tondo.features.online.redis.cluster.scripts import RECORD_FIELDS, STAMP_FIELD, STORE_RECORD
from tondo.features.online.redis.cluster.shards import SHARDS, shard_of
from tondo.features.online.redis.versions import MAX_ATTEMPTS, contention_error
from tondo.features.online.sealing import seal_cell, unseal_cell

VIEW_PREFIX = "view:"
_FORMAT = 1
_HISTORY_LENGTH = 128
_MAX_BACKOFF_S = 0.5


@dataclass(frozen=True, slots=True)
class ViewRecord:
    """One revision of a view's metadata.

    Attributes:
        history: The stamps of this revision and its latest ancestors, newest first.
        erasures: By piece, the revision of the last erasure that all of its shards have applied.
        is_erasing: Whether an erasure has started but not finished.
        garbage: The pieces that are no longer referenced, but may not have been deleted yet.
    """

    entries: Entries = ()
    history: Sequence[str] = ()
    erasures: Mapping[str, int] = field(default_factory=dict)
    is_erasing: bool = False
    garbage: Sequence[str] = ()

    @property
    def stamp(self) -> bytes:
        """A unique id that sorts by revision. It is empty if nothing is stored."""
        return self.history[0].encode() if self.history else b""

    @property
    def revision(self) -> int:
        """The number of changes so far."""
        return int(self.stamp.partition(b"-")[0] or 0)

    def encode(self) -> tuple[bytes, bytes, bytes]:
        """Returns the values of ``RECORD_FIELDS``."""
        header = {
            "format": _FORMAT,
            "history": self.history,
            "erasures": self.erasures,
            "is_erasing": self.is_erasing,
            "garbage": self.garbage,
        }
        return self.stamp, seal_cell(self.stamp, orjson.dumps(header)), encode_entries(self.entries)

    @classmethod
    def decode(cls, stamp: bytes, raw_header: bytes, raw_entries: bytes) -> ViewRecord:
        """Reverses ``encode``. Raises DamagedData for a corrupt record or an unknown format."""
        header = orjson.loads(unseal_cell(stamp, raw_header, "a view's version list"))
        if header.pop("format") != _FORMAT:
            raise DamagedData("a newer release wrote this view to Redis", "Upgrade Tondo.")
        return cls(decode_entries(raw_entries), **header)


_NO_RECORD = ViewRecord()


class ViewRecords:
    """Reads, caches and changes the records of views. Errors from redis-py propagate."""

    def __init__(self, nodes: ClusterNodes) -> None:
        self._nodes = nodes
        self._cache: dict[str, ViewRecord] = {}
        self._cache_lock = threading.Lock()

    def cached(self, view: str) -> ViewRecord:
        """Returns the record that was last loaded, loading it if there is none."""
        return self._cache.get(view) or self.load(view)

    def load(self, view: str) -> ViewRecord:
        """Returns the newest record that any node has."""
        return self._load(view, [_home_shard(view), *self._nodes.one_per_node()])[0]

    def load_all(self) -> dict[str, ViewRecord]:
        """Returns the records of all views."""
        names = (name for name in self._nodes.names() if name.startswith(VIEW_PREFIX))
        return {view: self.load(view) for view in (n.removeprefix(VIEW_PREFIX) for n in names)}

    def change_entries(self, view: str, change: Callable[[Entries], Entries]) -> ViewRecord:
        """Changes a view's versions, like ``change``."""
        return self.change(view, lambda record: replace(record, entries=change(record.entries)))

    def change(self, view: str, change: Callable[[ViewRecord], ViewRecord]) -> ViewRecord:
        """Changes a record in all shards, deletes obsolete pieces and returns the new record."""
        nodes, name, home = self._nodes, VIEW_PREFIX + view, _home_shard(view)
        for attempt in range(MAX_ATTEMPTS):
            old, stamps = self._load(view, SHARDS)
            new = change(old)
            if new == old and (set(stamps) == {old.stamp} or self._copy(view, old)):
                return old
            new = self._next_revision(old, new)
            if nodes.run([nodes.script(STORE_RECORD, home, name, stamps[home], *new.encode())])[0]:
                if not self._copy(view, new):
                    raise Unavailable(
                        f"Redis did not confirm a change to view {view}", "Try again."
                    )
                for piece in new.garbage:
                    nodes.broadcast(b"UNLINK", piece)
                return new
            # All partitions of a stream register their heads at the same moment.
            threading.Event().wait(random.uniform(0, min(0.02 * 2**attempt, _MAX_BACKOFF_S)))
        raise contention_error(view)

    def _copy(self, view: str, record: ViewRecord) -> bool:
        """Copies a record to all shards. Returns False if a failover has led to a rival record."""
        name = VIEW_PREFIX + view
        return all(self._nodes.broadcast_script(STORE_RECORD, name, b"*", *record.encode()))

    def _next_revision(self, old: ViewRecord, new: ViewRecord) -> ViewRecord:
        pieces = referenced_files(new.entries)
        leftovers = {name for name in old.garbage if any(self._nodes.broadcast(b"EXISTS", name))}
        stamp = f"{old.revision + 1:012d}-{secrets.token_hex(6)}"
        return replace(
            new,
            history=[stamp, *old.history][:_HISTORY_LENGTH],
            erasures={name: revision for name, revision in new.erasures.items() if name in pieces},
            garbage=sorted((referenced_files(old.entries) | leftovers) - pieces),
        )

    def _load(self, view: str, shards: Sequence[int]) -> tuple[ViewRecord, list[bytes]]:
        """Returns the newest record in the shards, and each shard's stamp."""
        nodes, name = self._nodes, VIEW_PREFIX + view
        record = known = self._cache.get(view, _NO_RECORD)
        replies = nodes.run([nodes.command(b"HGET", shard, name, STAMP_FIELD) for shard in shards])
        stamps = [stamp or b"" for stamp in replies]
        newest, shard = max(zip(stamps, shards, strict=True))
        if not newest:
            record = _NO_RECORD
        elif newest != known.stamp:
            (fields,) = nodes.run([nodes.command(b"HMGET", shard, name, *RECORD_FIELDS)])
            if None in fields or fields[0] < newest:
                raise Unavailable(f"Redis lost a copy of the versions of view {view}", "Try again.")
            record = ViewRecord.decode(*fields)
        with self._cache_lock:
            # A slow thread must not undo a newer load, but a restored cluster may really go back.
            cached = self._cache.get(view, _NO_RECORD)
            if cached is known or cached.stamp < record.stamp:
                self._cache[view] = record
        return record, stamps


def _home_shard(view: str) -> int:
    return shard_of(view.encode())
