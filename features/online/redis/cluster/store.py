"""The OnlineStore implementation for a Redis Cluster."""

from __future__ import annotations

import itertools
import secrets
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress

import redis

from tondo.features.errors import Conflict
from tondo.features.online import catalog
from tondo.features.online.catalog import TailFile, VersionEntry
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.loading.tail_layers import TailUpdate
from tondo.features.online.loading.tail_parts import PartWriter, TailPart
from tondo.features.online.provenance import Head, Version
from tondo.features.online.redis.cluster.erasure import ClusterErasure, is_rewrite_pending
from tondo.features.online.redis.cluster.heads import ShardedHeads
from tondo.features.online.redis.cluster.layers import ClusterPartWriter, ShardedLayer
from tondo.features.online.redis.cluster.nodes import ClusterNodes
from tondo.features.online.redis.cluster.reads import read_entities
from tondo.features.online.redis.cluster.records import ViewRecord, ViewRecords
from tondo.features.online.redis.connection import RedisOptions, translate_errors
from tondo.features.online.redis.erasure import describe_remains
from tondo.features.online.redis.parts import check_cell_count
from tondo.features.online.redis.versions import TAIL, BatchLimits
from tondo.features.online.scanning import ScannableStore
from tondo.features.online.store import Cell, EntityKey, OnlineStore, TailSummary


class ClusterStore(OnlineStore, ScannableStore):
    """An OnlineStore that is sharded by entity.

    A read returns one version of each view. During a head write, entities in different shards may
    have different positions, and each position matches that entity's cells.
    """

    def __init__(self, options: RedisOptions, prefix: str, limits: BatchLimits) -> None:
        self._limits = limits
        self._nodes = ClusterNodes(options, prefix)
        self._records = ViewRecords(self._nodes)
        self._heads = ShardedHeads(self._nodes, self._records, limits)

    def read(self, entities: Sequence[EntityKey], at: int) -> list[EntityCells]:
        with translate_errors("the online store"):
            return read_entities(self._nodes, self._records, entities, at)

    def versions(self, view: str) -> tuple[Version, ...]:
        with translate_errors(f"the version list of view {view}"):
            return catalog.published_versions(self._records.load(view).entries)

    def views(self) -> tuple[str, ...]:
        with translate_errors("the online store's view list"):
            records = self._records.load_all()
        return tuple(view for view in sorted(records) if records[view].entries)

    def entry(self, version: Version) -> VersionEntry:
        with translate_errors(f"the version list of view {version.view}"):
            return catalog.get_entry(self._records.load(version.view).entries, version)

    def scan_layer(self, version: Version, layer: TailFile) -> Iterator[Cell]:
        view = version.view
        with translate_errors(f"the tail of view {view}"):
            yield from self._layer(view, self._records.load(view), layer).scan()

    def scan_head_keys(self, version: Version) -> Iterator[bytes]:
        with translate_errors(f"the head of view {version.view}"):
            for name in filter(None, self.entry(version).heads):
                yield from self._heads.scan_keys(version.view, name)

    def head_positions(self, version: Version) -> tuple[Head, ...]:
        with translate_errors(f"the head of view {version.view}"):
            return tuple(
                self._heads.lowest_position(version.view, name)
                if name
                else Head(0, None, version.cut)
                for name in self.entry(version).heads
            )

    def write_tail(self, version: Version, cells: Iterable[Cell]) -> int:
        batches = self._limits.encode_batches(cells)
        return self._commit_layer(TailUpdate(version, ()), lambda layer: layer.fill(batches))

    def write_tail_parts(
        self, version: Version, write_parts: Callable[[PartWriter], Sequence[TailPart]]
    ) -> int:
        """Atomically writes a tail from several processes, and returns the cell count."""
        nodes = self._nodes

        def fill(layer: ShardedLayer) -> int:
            seeds = tuple(set(nodes.owners()))
            writer = ClusterPartWriter(nodes.options, nodes.prefix, seeds, layer.name, self._limits)
            parts = write_parts(writer)
            return check_cell_count(layer.finish(), parts)

        return self._commit_layer(TailUpdate(version, ()), fill)

    def update_tail(self, version: Version, base: Version, cells: Iterable[Cell]) -> None:
        view = version.view
        with translate_errors(f"the tail of {view}"):
            record = self._records.load(view)
            update = TailUpdate.plan(record.entries, version, base, cells)
            if update.is_empty:
                self._records.change_entries(view, update.commit)
                return
        merged_cells = (self._layer(view, record, layer).scan() for layer in update.merged)
        batches = self._limits.encode_batches(itertools.chain(*merged_cells, update.cells))
        self._commit_layer(update, lambda layer: layer.fill(batches))

    def tail_summary(self, version: Version) -> TailSummary | None:
        with translate_errors(f"the tail of {version.view}"):
            return self._verify_tail(version).summary

    def write_head(
        self, version: Version, partition: int, cells: Iterable[Cell], head: Head
    ) -> None:
        catalog.check_partition(version, partition)
        with translate_errors(f"the head of view {version.view}"):
            self._heads.write(version, partition, cells, head)

    def publish(self, version: Version, summary: TailSummary | None = None) -> None:
        with translate_errors(f"version {version.number} of view {version.view}"):
            for name in filter(None, self._verify_tail(version).heads):
                self._heads.verify(version.view, name)
            self._records.change_entries(
                version.view,
                lambda entries: catalog.with_current_version(entries, version, summary),
            )

    def drop(self, version: Version) -> None:
        with translate_errors(f"version {version.number} of view {version.view}"):
            self._records.change_entries(
                version.view, lambda entries: catalog.without_version(entries, version)
            )

    def erase(self, view: str, keys: Collection[bytes]) -> int:
        with translate_errors(f"view {view}"):
            return ClusterErasure(self._nodes, self._records, view, keys).run()

    def remains(self) -> tuple[str, ...]:
        with translate_errors("the online store"):
            return describe_remains(is_rewrite_pending(self._nodes))

    def _layer(self, view: str, record: ViewRecord, layer: TailFile) -> ShardedLayer:
        return ShardedLayer(self._nodes, view, layer.name, record.erasures.get(layer.name, 0))

    def _verify_tail(self, version: Version) -> VersionEntry:
        """Returns a version's entry. Raises DamagedData if its tail has lost cells."""
        record = self._records.load(version.view)
        entry = catalog.get_entry(record.entries, version)
        for layer in entry.layers:
            self._layer(version.view, record, layer).retain()
        return entry

    def _commit_layer(self, update: TailUpdate, fill: Callable[[ShardedLayer], int]) -> int:
        """Commits a new layer. ``fill`` completes it and returns its cell count."""
        view = update.version.view
        layer = ShardedLayer(self._nodes, view, f"{TAIL}:{secrets.token_hex(8)}")
        tail = None
        with translate_errors(f"the tail of {view}"):
            try:
                layer.create()
                tail = TailFile(layer.name, fill(layer), 0)
                self._records.change_entries(view, lambda entries: update.commit(entries, tail))
            except BaseException as error:
                # After any other error, the commit may have succeeded. If not, the layer expires.
                if tail is None or isinstance(error, Conflict):
                    with suppress(redis.RedisError):
                        self._nodes.broadcast(b"UNLINK", layer.name)
                raise
            layer.retain()
        return tail.size
