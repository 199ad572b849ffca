"""The online store on one Redis primary. Each request takes one round trip.

A piece is committed once a version references it, and is deleted atomically with that reference,
so that no search for leftovers is needed. A read fetches the versions, the cells and the positions
in one transaction, and uses the cells only if the versions are as expected. So versions, cells and
positions form a consistent snapshot.

Redis must neither evict nor expire these keys (``maxmemory-policy noeviction``). Cells that it
loses in a crash are detected as damage, never read as "no events".
"""

from __future__ import annotations

import contextlib
import itertools
import secrets
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import Any

import redis

from tondo.features.errors import DamagedData
from tondo.features.online import catalog
from tondo.features.online.catalog import TailFile, VersionEntry
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.loading.tail_layers import TailUpdate
from tondo.features.online.loading.tail_parts import PartWriter, TailPart
from tondo.features.online.provenance import Head, Version
from tondo.features.online.redis import versions
from tondo.features.online.redis.connection import RedisClient, translate_errors
from tondo.features.online.redis.erasure import CellEraser, describe_remains, keys_with_prefix
from tondo.features.online.redis.heads import RedisHeadWriter
from tondo.features.online.redis.parts import ServerPartWriter, check_cell_count
from tondo.features.online.redis.queries import ViewQuery, entry_at
from tondo.features.online.redis.replication import Replication
from tondo.features.online.redis.scripts import CELL_FIELD_PREFIX, MARKER_FIELD, READ_SCRIPT
from tondo.features.online.redis.versions import (
    BatchLimits,
    PendingPiece,
    StoredVersions,
    VersionCatalog,
)
from tondo.features.online.scanning import ScannableStore
from tondo.features.online.sealing import damaged_data_error, unseal_cell
from tondo.features.online.store import Cell, EntityKey, OnlineStore, TailSummary

_NO_VERSIONS = StoredVersions()
_SCAN_BATCH_SIZE = 500

_ERASE_BATCH_KEYS = 500
"""The keys per script call, during which Redis serves no reads."""


class SingleServerStore(OnlineStore, ScannableStore):
    """An OnlineStore whose data is all on one Redis primary.

    ``written_offsets`` records this process's head writes, and outlives a failover if it is shared.
    """

    def __init__(
        self,
        client: redis.Redis,
        prefix: str,
        limits: BatchLimits,
        written_offsets: dict[str, int],
        replication: Replication,
    ) -> None:
        self._client = client
        self._portion = limits
        self._versions = VersionCatalog(client, prefix.encode(), replication)
        self._heads = RedisHeadWriter(client, self._versions, limits, written_offsets)
        self._erasure = CellEraser(client, self._versions)
        self._read_script = client.register_script(READ_SCRIPT)

    def write_tail(self, version: Version, cells: Iterable[Cell]) -> int:
        return self._write_layer(TailUpdate(version, cells))

    def write_tail_parts(
        self, version: Version, write_parts: Callable[[PartWriter], Sequence[TailPart]]
    ) -> int:
        """Atomically writes a tail from several processes, and returns the cell count."""
        assert isinstance(self._client, RedisClient)
        options = self._client.options

        def fill(name: str) -> int:
            key = self._versions.begin(name)
            parts = write_parts(ServerPartWriter(options, key, self._portion))
            return check_cell_count(self._versions.finish(name), parts)

        return self._commit_layer(TailUpdate(version, ()), fill)

    def update_tail(self, version: Version, base: Version, cells: Iterable[Cell]) -> None:
        with translate_errors(f"the tail of {version.view}"):
            update = TailUpdate.plan(self._versions.now(version.view).entries, version, base, cells)
            if update.is_empty:
                self._versions.change(version.view, update.commit)
            else:
                self._write_layer(update)

    def tail_summary(self, version: Version) -> TailSummary | None:
        with translate_errors(f"the tail of {version.view}"):
            return self._verify_entry(version).summary

    def _verify_entry(self, version: Version) -> VersionEntry:
        """Returns a version's entry. Raises DamagedData if its tail has lost cells."""
        entry = catalog.get_entry(self._versions.now(version.view).entries, version)
        for layer in entry.layers:
            self._check_layer(version.view, layer)
        return entry

    def _check_layer(self, view: str, layer: TailFile) -> None:
        if self._client.hlen(self._versions.piece_key(layer.name)) != layer.size + 1:
            raise damaged_data_error(f"the tail of view {view}")

    def _scan_layer(self, view: str, layer: TailFile) -> Iterator[Cell]:
        """Yields a layer's cells, possibly more than once. Raises DamagedData if any are lost."""
        hash_key, description = self._versions.piece_key(layer.name), f"a cell of view {view}"
        for name, raw in self._client.hscan_iter(hash_key, count=_SCAN_BATCH_SIZE):
            if name.startswith(CELL_FIELD_PREFIX):
                key = name.removeprefix(CELL_FIELD_PREFIX)
                yield key, unseal_cell(key, raw, description)
        self._check_layer(view, layer)

    def entry(self, version: Version) -> VersionEntry:
        with translate_errors(f"the version list of view {version.view}"):
            return catalog.get_entry(self._versions.now(version.view).entries, version)

    def scan_layer(self, version: Version, layer: TailFile) -> Iterator[Cell]:
        with translate_errors(f"the tail of view {version.view}"):
            yield from self._scan_layer(version.view, layer)

    def scan_head_keys(self, version: Version) -> Iterator[bytes]:
        with translate_errors(f"the head of view {version.view}"):
            for head in filter(None, self.entry(version).heads):
                # Overlays come first, because their cells move into the piece below them.
                for piece in versions.split_layers(head):
                    fields = self._client.hscan_iter(
                        self._versions.piece_key(piece), count=_SCAN_BATCH_SIZE
                    )
                    for name, _ in fields:
                        if name.startswith(CELL_FIELD_PREFIX):
                            yield name.removeprefix(CELL_FIELD_PREFIX)

    def _write_layer(self, update: TailUpdate) -> int:
        version = update.version
        merged_cells = (self._scan_layer(version.view, layer) for layer in update.merged)
        batches = self._portion.encode_batches(itertools.chain(*merged_cells, update.cells))
        return self._commit_layer(update, lambda name: self._versions.fill(name, batches))

    def _commit_layer(self, update: TailUpdate, fill: Callable[[str], int]) -> int:
        """Commits a new layer. ``fill`` writes the named piece and returns its cell count."""
        version = update.version
        name = f"{versions.TAIL}:{secrets.token_hex(8)}"
        with translate_errors(f"the tail of {version.view}"):
            try:
                count = fill(name)
                tail = TailFile(name, count, 0)
                self._versions.change(
                    version.view,
                    lambda entries: update.commit(entries, tail),
                    PendingPiece(versions.TAIL, name, b"%d" % count),
                )
            except BaseException:
                self._discard(name, version)
                raise
        return count

    def write_head(
        self, version: Version, partition: int, cells: Iterable[Cell], head: Head
    ) -> None:
        """Upserts head cells and sets the head's position.

        Raises BadInput for an unknown partition, and DamagedData if Redis has lost an earlier write
        from this process. Reads of that head fail from then on, and writes to it are ignored.
        """
        catalog.check_partition(version, partition)
        with translate_errors(f"the head of view {version.view}"):
            self._heads.write(version, partition, cells, head)

    def publish(self, version: Version, summary: TailSummary | None = None) -> None:
        """Sets the view's current version.

        Raises NotFound if it has no tail, DamagedData if the tail is corrupt.
        """
        with translate_errors(f"version {version.number} of view {version.view}"):
            self._verify_entry(version)
            self._versions.change(
                version.view,
                lambda entries: catalog.with_current_version(entries, version, summary),
            )

    def versions(self, view: str) -> tuple[Version, ...]:
        with translate_errors(f"the version list of view {view}"):
            return catalog.published_versions(self._versions.now(view).entries)

    def read(self, entities: Sequence[EntityKey], at: int) -> list[EntityCells]:
        if not entities:
            return []
        with translate_errors("the online store"):
            for _ in range(versions.MAX_ATTEMPTS):
                known = {
                    view: self._versions.seen.get(view, _NO_VERSIONS) for view in dict(entities)
                }
                queries = {
                    view: ViewQuery(view, entry_at(known[view].entries, at)) for view in known
                }
                for view, key in entities:
                    queries[view].keys[key] = None
                replies = self._execute_queries(list(queries.values()))
                if self._used_current_versions(known, replies):
                    return self._parse_replies(queries, entities, replies)
        raise versions.contention_error(entities[0][0])

    def views(self) -> tuple[str, ...]:
        with translate_errors("the online store's view list"):
            names = sorted(
                key.decode() for key in keys_with_prefix(self._client, self._versions.key(""))
            )
            return tuple(view for view in names if self._versions.now(view).entries)

    def erase(self, view: str, keys: Collection[bytes]) -> int:
        """Removes entities from every version of a view; returns the number of removed cells.

        Pieces of any view that are still being written are removed too, and their writers fail.
        """
        unique_keys = list(set(keys))
        with translate_errors(f"the version list of view {view}"):
            erased_count = sum(
                self._erase_cells(view, unique_keys[start : start + _ERASE_BATCH_KEYS])
                for start in range(0, len(unique_keys) or 1, _ERASE_BATCH_KEYS)
            )
            self._erasure.finish()
        return erased_count

    def _erase_cells(self, view: str, keys: Collection[bytes]) -> int:
        erased_count = 0
        for _ in range(versions.MAX_ATTEMPTS):
            stored_versions = self._heads.merge_overlays(view)
            new_entries, count = self._erasure.plan(stored_versions.entries, keys)
            erased_count = max(erased_count, count)  # a response may have been lost
            if not count or self._erasure.apply(view, stored_versions, new_entries, keys):
                return erased_count
        raise versions.contention_error(view)

    def remains(self) -> tuple[str, ...]:
        with translate_errors("the online store"):
            return describe_remains(self._erasure.is_rewrite_pending())

    def drop(self, version: Version) -> None:
        with translate_errors(f"version {version.number} of view {version.view}"):
            self._versions.change(
                version.view, lambda entries: catalog.without_version(entries, version)
            )

    def _execute_queries(self, queries: list[ViewQuery]) -> list[Any]:
        version_keys = [self._versions.key(query.view) for query in queries]
        hashes = []
        for query in queries:
            fields = [MARKER_FIELD, *(CELL_FIELD_PREFIX + key for key in query.keys)]
            hashes += [(self._versions.piece_key(name), fields) for name in query.hash_names]
        try:
            with self._client.pipeline(transaction=True) as pipe:
                pipe.mget(version_keys)
                for key, fields in hashes:
                    pipe.hmget(key, fields)
                return pipe.execute()
        except redis.OutOfMemoryError:
            # A full Redis may refuse even transactions that only read. A script is also atomic,
            # but copies every cell into Lua.
            arguments: list[bytes | int] = [len(version_keys)]
            for _, fields in hashes:
                arguments += [len(fields), *fields]
            return list(self._read_script([*version_keys, *(key for key, _ in hashes)], arguments))

    def _used_current_versions(self, known: dict[str, StoredVersions], replies: list[Any]) -> bool:
        """Checks that the queries used current versions, and updates the cache if they did not."""
        is_current = True
        for view, raw in zip(known, replies[0], strict=True):
            self._versions.check_not_lost(view, raw)
            if raw != known[view].raw:
                self._versions.update_cache(view, raw)
                is_current = False
        return is_current

    def _parse_replies(
        self, queries: dict[str, ViewQuery], entities: Sequence[EntityKey], replies: list[Any]
    ) -> list[EntityCells]:
        cell_replies = iter(replies[1:])
        cells_by_view = {view: query.parse(cell_replies) for view, query in queries.items()}
        return [cells_by_view[view][key] for view, key in entities]

    def _discard(self, name: str, version: Version) -> None:
        """Deletes an unreferenced tail. If that fails, its TTL eventually removes it."""
        with contextlib.suppress(redis.RedisError, DamagedData):
            if name not in versions.referenced_pieces(self._versions.now(version.view).entries):
                self._client.unlink(self._versions.piece_key(name))
