"""Reads entities from a Redis Cluster, normally in one round trip to each node involved.

The read is planned with cached records. Along with the cells, it fetches each view's stamp and head
offsets from at least two nodes, the witnesses, to verify the plan and the cells.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from itertools import islice
from typing import Any

from tondo.features.errors import DamagedData, Unavailable
from tondo.features.online.catalog import part_names
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.redis.cluster.nodes import ClusterNodes, Command
from tondo.features.online.redis.cluster.records import VIEW_PREFIX, ViewRecord, ViewRecords
from tondo.features.online.redis.cluster.scripts import ERASURE_FIELD, STAMP_FIELD
from tondo.features.online.redis.cluster.shards import shard_of
from tondo.features.online.redis.queries import ViewQuery, entry_at
from tondo.features.online.redis.scripts import CELL_FIELD_PREFIX, MARKER_FIELD
from tondo.features.online.redis.versions import MAX_ATTEMPTS, contention_error
from tondo.features.online.sealing import damaged_data_error
from tondo.features.online.store import EntityKey


def read_entities(
    nodes: ClusterNodes, records: ViewRecords, entities: Sequence[EntityKey], at: int
) -> list[EntityCells]:
    """Returns the cells of each entity. Raises DamagedData if one of their shards has lost data."""
    reads: dict[str, _ViewRead] = {}
    for view, key in entities:
        if view not in reads:
            reads[view] = _ViewRead(nodes, records, view, at)
        reads[view].keys_by_shard[shard_of(key)][key] = None
    pending = list(reads.values())
    for _ in range(MAX_ATTEMPTS):
        plans = [read.commands() for read in pending]
        replies = iter(nodes.run([command for plan in plans for command in plan]))
        pending = [
            read
            for read, plan in zip(pending, plans, strict=True)
            if not read.accept(list(islice(replies, len(plan))))
        ]
        if not pending:
            return [reads[view].cells[key] for view, key in entities]
    view = pending[0].view
    if records.cached(view).is_erasing:
        raise Unavailable(f"an erasure from view {view} is unfinished", "Run the erasure again.")
    raise contention_error(view)


class _ViewRead:
    """The part of a read that concerns one view, across its attempts."""

    def __init__(self, nodes: ClusterNodes, records: ViewRecords, view: str, at: int) -> None:
        self.view = view
        self.keys_by_shard: dict[int, dict[bytes, None]] = defaultdict(dict)
        self.cells: dict[bytes, EntityCells] = {}
        self._nodes, self._records, self._at = nodes, records, at
        self._min_offsets: list[int] | None = None
        self._use_record(records.cached(view))

    def commands(self) -> list[Command]:
        """Returns the commands for the witnesses, followed by those for each shard's pieces."""
        nodes = self._nodes
        heads = [name.encode() for name in self._heads.values()]
        commands = [
            nodes.command(b"HMGET", shard, VIEW_PREFIX + self.view, STAMP_FIELD, *heads)
            for shard in nodes.one_per_node(self.keys_by_shard)
        ]
        for shard, keys in self.keys_by_shard.items():
            fields = [ERASURE_FIELD, MARKER_FIELD, *(CELL_FIELD_PREFIX + key for key in keys)]
            commands += [nodes.command(b"HMGET", shard, name, *fields) for name in self._pieces]
        return commands

    def accept(self, replies: list[Any]) -> bool:
        """Parses the replies into ``cells``. Returns False if the read must be repeated."""
        witness_count = len(replies) - len(self._pieces) * len(self.keys_by_shard)
        stamps, *offsets = zip(*replies[:witness_count], strict=True)
        if {stamp or b"" for stamp in stamps} != {self._record.stamp} and self._reload():
            return False
        # A witness may have answered later than a shard, and have seen one more write. So only a
        # second attempt that is still behind the offsets of the first proves a loss.
        is_first_attempt = self._min_offsets is None
        if self._min_offsets is None:
            self._min_offsets = [max(int(offset or 0) for offset in head) for head in offsets]
        rows = iter(replies[witness_count:])
        try:
            return all(
                self._accept_shard(keys, list(islice(rows, len(self._pieces))), self._min_offsets)
                for keys in self.keys_by_shard.values()
            )
        except DamagedData:
            if is_first_attempt or self._reload():
                return False
            raise

    def _accept_shard(
        self, keys: dict[bytes, None], rows: list[Any], min_offsets: list[int]
    ) -> bool:
        cells = ViewQuery(self.view, self._entry, keys).parse(row[1:] for row in rows)
        positions = next(iter(cells.values())).positions
        for partition, min_offset in zip(self._heads, min_offsets, strict=True):
            if positions[partition].offset < min_offset:
                raise damaged_data_error(f"a head of view {self.view}")
        running_erasures = set()
        for name, row in zip(self._pieces, rows, strict=True):
            erasure, expected = int(row[0] or 0), self._record.erasures.get(name, 0)
            if erasure < expected:
                raise damaged_data_error(f"a version of view {self.view}")
            running_erasures.add(erasure if erasure > expected else None)
        self.cells |= cells
        # An entity that is erased from only some pieces would have an old or a partial value.
        return len(running_erasures) <= 1

    def _reload(self) -> bool:
        """Loads the view's record from all nodes, and returns whether it has changed."""
        record = self._records.load(self.view)
        if record.stamp == self._record.stamp:
            return False
        self._use_record(record)
        return True

    def _use_record(self, record: ViewRecord) -> None:
        entry = entry_at(record.entries, self._at)
        self._record, self._entry = record, entry
        self._pieces = part_names(entry) if entry else []
        heads = enumerate(entry.heads if entry else ())
        self._heads = {partition: name for partition, name in heads if name}
        self._min_offsets = None
