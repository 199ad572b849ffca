"""Erases entities from all nodes of a Redis Cluster.

The record announces the erasure, every shard applies it and notes its revision, and the record then
requires that revision. So a replica that is promoted without the erasure is treated as damaged.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from tondo.features.online.catalog import mark_all_erased, referenced_files
from tondo.features.online.redis.cluster.nodes import ClusterNodes
from tondo.features.online.redis.cluster.records import ViewRecord, ViewRecords
from tondo.features.online.redis.cluster.scripts import COUNT_FIELDS, ERASE_CELLS
from tondo.features.online.redis.cluster.shards import SHARDS, shard_of
from tondo.features.online.redis.scripts import CELL_FIELD_PREFIX, SET_MARKER_SCRIPT
from tondo.features.online.redis.versions import HEAD, MAX_ATTEMPTS, TAIL, contention_error

_REWRITE_MARKER = "erasing"
"""Exists until the files are rewritten, so that the next erasure finishes an interrupted one."""


class ClusterErasure:
    """One erasure from a view. Errors from redis-py propagate."""

    def __init__(
        self, nodes: ClusterNodes, records: ViewRecords, view: str, keys: Collection[bytes]
    ) -> None:
        self._nodes, self._records, self._view = nodes, records, view
        self._fields: list[list[bytes]] = [[] for _ in SHARDS]
        for key in set(keys):
            self._fields[shard_of(key)].append(CELL_FIELD_PREFIX + key)

    def run(self) -> int:
        """Erases the entities and returns the number of deleted cells."""
        total = 0
        for _ in range(MAX_ATTEMPTS):  # a concurrent refresh may have copied the cells
            self._delete_leftovers()
            record = self._records.change(self._view, lambda record: record)
            count = self._count_cells(record)
            if not count and not record.is_erasing:
                if is_rewrite_pending(self._nodes) and self._nodes.rewrite_files():
                    self._nodes.broadcast(b"UNLINK", _REWRITE_MARKER)
                return total
            self._delete_cells()
            total += count
        raise contention_error(self._view)

    def _count_cells(self, record: ViewRecord) -> int:
        commands = [
            self._nodes.script(COUNT_FIELDS, shard, name, *fields)
            for name in referenced_files(record.entries)
            for shard, fields in enumerate(self._fields)
            if fields
        ]
        return sum(self._nodes.run(commands))

    def _delete_cells(self) -> None:
        nodes = self._nodes
        nodes.broadcast_script(SET_MARKER_SCRIPT.encode(), _REWRITE_MARKER)
        started = self._records.change(self._view, _announce_erasure)
        sizes = dict.fromkeys(referenced_files(started.entries), 0)
        for shard, fields in enumerate(self._fields):
            commands = [
                nodes.script(
                    ERASE_CELLS,
                    shard,
                    name,
                    started.erasures.get(name, 0),
                    started.revision,
                    *fields,
                )
                for name in sizes
            ]
            for name, size in zip(sizes, nodes.run(commands), strict=True):
                sizes[name] += size

        def finish(record: ViewRecord) -> ViewRecord:
            entries = tuple(
                entry.with_layers(
                    replace(layer, size=sizes.get(layer.name, layer.size)) for layer in entry.layers
                )
                for entry in record.entries
            )
            erasures = {name: max(started.revision, record.erasures.get(name, 0)) for name in sizes}
            return replace(
                record, entries=entries, erasures={**record.erasures, **erasures}, is_erasing=False
            )

        self._records.change(self._view, finish)

    def _delete_leftovers(self) -> None:
        """Deletes the unreferenced pieces of all views, so loads that are running will fail."""
        nodes = self._nodes
        leftovers = {name for name in nodes.names() if name.startswith((TAIL, HEAD))}
        leftovers -= self._referenced_pieces()
        # A head that still expires has no cells, and may be about to be referenced.
        leftovers = {n for n in leftovers if n.startswith(TAIL) or -1 in nodes.broadcast(b"TTL", n)}
        if leftovers:
            nodes.broadcast_script(SET_MARKER_SCRIPT.encode(), _REWRITE_MARKER)
            for name in leftovers - self._referenced_pieces():
                nodes.broadcast(b"UNLINK", name)

    def _referenced_pieces(self) -> set[str]:
        records = self._records.load_all().values()
        return referenced_files(entry for record in records for entry in record.entries)


def is_rewrite_pending(nodes: ClusterNodes) -> bool:
    """Whether the nodes' files may still contain erased cells."""
    return any(nodes.broadcast(b"EXISTS", _REWRITE_MARKER))


def _announce_erasure(record: ViewRecord) -> ViewRecord:
    return replace(record, entries=mark_all_erased(record.entries), is_erasing=True)
