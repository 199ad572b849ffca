"""Writes sharded heads.

Each shard has its own position, which changes atomically with its cells. Once all shards have a
write, its offset is recorded in all of them. A shard below that offset has lost data: it rejects
further writes, which would hide the gap, and reads from it fail.
"""

from __future__ import annotations

import logging
import secrets
from collections.abc import Iterable, Iterator

from tondo.features.online.catalog import Entries, get_entry, with_head
from tondo.features.online.provenance import Head, Version
from tondo.features.online.redis.cluster import scripts
from tondo.features.online.redis.cluster.nodes import ClusterNodes
from tondo.features.online.redis.cluster.records import VIEW_PREFIX, ViewRecords
from tondo.features.online.redis.cluster.shards import SHARDS, split_by_shard
from tondo.features.online.redis.scripts import CELL_FIELD_PREFIX, MARKER_FIELD, STATUS_DATA_LOST
from tondo.features.online.redis.versions import HEAD, UNFINISHED_TTL_S, BatchLimits
from tondo.features.online.sealing import (
    damaged_data_error,
    pack_head,
    seal_cell,
    unpack_head,
    unseal_cell,
)
from tondo.features.online.store import Cell

_log = logging.getLogger("tondo.redis")


class ShardedHeads:
    """Writes and verifies heads. Errors from redis-py propagate."""

    def __init__(self, nodes: ClusterNodes, records: ViewRecords, limits: BatchLimits) -> None:
        self._nodes, self._records, self._limits = nodes, records, limits
        self._written_offsets: dict[str, int] = {}
        self._damaged_heads: set[str] = set()

    def write(self, version: Version, partition: int, cells: Iterable[Cell], head: Head) -> None:
        """Upserts cells and sets the position in all shards that are intact.

        Damage is only logged, so that the stream worker can still build the head that repairs it.
        """
        nodes, view = self._nodes, version.view
        fields: list[list[bytes]] = [[] for _ in SHARDS]
        for batch in self._limits.encode_batches(cells):
            for shard, shard_fields in split_by_shard(batch).items():
                fields[shard] += shard_fields
        name, min_offset = self._open(version, partition)
        arguments = min_offset, head.offset, seal_cell(MARKER_FIELD, pack_head(head))
        statuses = []
        for shards in self._group_shards(fields):
            statuses += nodes.run(
                [nodes.script(scripts.WRITE_HEAD, s, name, *arguments, *fields[s]) for s in shards]
            )
        offset = max(min_offset, head.offset)
        nodes.broadcast_script(scripts.RECORD_OFFSET, VIEW_PREFIX + view, name.encode(), offset)
        self._written_offsets[name] = offset
        if STATUS_DATA_LOST in statuses and name not in self._damaged_heads:
            self._damaged_heads.add(name)
            if name in get_entry(self._records.load(view).entries, version).heads:
                _log.error("Redis lost part of a head of view %s. Materialize it again.", view)

    def verify(self, view: str, name: str) -> None:
        """Raises DamagedData if any shard of a head has lost a write."""
        min_offset, _ = self._fetch_progress(view, name)
        offsets = self._nodes.broadcast(b"HGET", name, scripts.OFFSET_FIELD)
        if any(offset is None or int(offset) < min_offset for offset in offsets):
            raise damaged_data_error(f"a head of view {view}")

    def lowest_position(self, view: str, name: str) -> Head:
        """Returns the position of the shard that is furthest behind. Raises DamagedData."""
        self.verify(view, name)
        positions = (
            unpack_head(unseal_cell(MARKER_FIELD, marker or b"", f"a head of view {view}"))
            for marker in self._nodes.broadcast(b"HGET", name, MARKER_FIELD)
        )
        return min(positions, key=lambda head: (head.offset, head.through))

    def scan_keys(self, view: str, name: str) -> Iterator[bytes]:
        """Yields the keys in a head. Each shard is read at once, since it may be moving."""
        for shard in SHARDS:
            (fields,) = self._nodes.run([self._nodes.command(b"HKEYS", shard, name)])
            for field in fields:
                if field.startswith(CELL_FIELD_PREFIX):
                    yield field.removeprefix(CELL_FIELD_PREFIX)
        self.verify(view, name)

    def _open(self, version: Version, partition: int) -> tuple[str, int]:
        """Returns a head's name and the offset that it must have, creating it if necessary."""
        record = self._records.cached(version.view)
        name = get_entry(record.entries, version).heads[partition]
        if name is not None and name in self._written_offsets:
            min_offset, stamps = self._fetch_progress(version.view, name)
            if stamps == {record.stamp}:
                return name, min_offset
        name = self._register(version, partition)
        return name, self._fetch_progress(version.view, name)[0]

    def _register(self, version: Version, partition: int) -> str:
        """Makes sure that every shard's record lists a head for the partition; returns its name."""
        new_name = f"{HEAD}:{secrets.token_hex(8)}"
        position = seal_cell(MARKER_FIELD, pack_head(Head(0, None, version.cut)))

        def with_new_head(entries: Entries) -> Entries:
            if get_entry(entries, version).heads[partition] is not None:
                return entries
            self._nodes.broadcast_script(
                scripts.CREATE_PIECE, new_name, UNFINISHED_TTL_S, position, scripts.OFFSET_FIELD
            )
            return with_head(entries, version, partition, new_name)

        record = self._records.change_entries(version.view, with_new_head)
        return get_entry(record.entries, version).heads[partition] or new_name

    def _fetch_progress(self, view: str, name: str) -> tuple[int, set[bytes | None]]:
        """Returns the offset that a head must have, and the stamps of the nodes' records."""
        nodes, fields = self._nodes, (scripts.STAMP_FIELD, name.encode())
        written_offset = self._written_offsets.get(name, 0)
        replies = nodes.run(
            [nodes.command(b"HMGET", s, VIEW_PREFIX + view, *fields) for s in nodes.one_per_node()]
        )
        min_offset = max(written_offset, *(int(offset or 0) for _, offset in replies))
        return min_offset, {stamp for stamp, _ in replies}

    def _group_shards(self, fields: list[list[bytes]]) -> Iterator[list[int]]:
        """Splits a large write into round trips, so that reads are answered in between."""
        shards, size, count = [], 0, 0
        for shard in SHARDS:
            shards.append(shard)
            size += sum(map(len, fields[shard]))
            count += len(fields[shard]) // 2
            if size >= self._limits.size or count >= self._limits.cells:
                yield shards
                shards, size, count = [], 0, 0
        yield shards
