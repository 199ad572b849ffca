"""Writes, verifies and scans the sharded layers of tails."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import partial

from tondo.features.errors import Unavailable
from tondo.features.online.loading.tail_parts import TailPart
from tondo.features.online.redis.cluster import scripts
from tondo.features.online.redis.cluster.nodes import ClusterNodes, Command
from tondo.features.online.redis.cluster.shards import SHARD_COUNT, SHARDS, split_by_shard
from tondo.features.online.redis.connection import Address, RedisOptions, translate_errors
from tondo.features.online.redis.scripts import CELL_FIELD_PREFIX, MARKER_FIELD, STATUS_DATA_LOST
from tondo.features.online.redis.versions import (
    UNFINISHED_TTL_S,
    BatchLimits,
    lost_write_error,
    retry_timeouts,
)
from tondo.features.online.sealing import damaged_data_error, unseal_cell
from tondo.features.online.store import Cell

_SCAN_BATCH_SIZE = 500
_SCAN_ATTEMPTS = 3


@dataclass(frozen=True, slots=True)
class ShardedLayer:
    """One layer of a view's tail. ``erasure`` is the revision of the last erasure from it."""

    nodes: ClusterNodes
    view: str
    name: str
    erasure: int = 0

    def create(self) -> None:
        """Creates the empty layer, which expires unless it is retained."""
        self.nodes.broadcast_script(scripts.CREATE_PIECE, self.name, UNFINISHED_TTL_S, b"", b"n")

    def fill(self, batches: Iterable[Mapping[bytes, bytes]]) -> int:
        """Writes all cells, completes the layer and returns its cell count."""
        # A lost batch may only have overridden cells, so counting cells would not reveal it.
        batch_counts = [0] * SHARD_COUNT
        for batch in batches:
            commands = []
            for shard, fields in split_by_shard(batch).items():
                batch_counts[shard] += 1
                commands.append(
                    self.nodes.script(
                        scripts.APPEND_CELLS, shard, self.name, batch_counts[shard], *fields
                    )
                )
            _write(self.nodes, commands)
        return self.finish(batch_counts)

    def finish(self, batch_counts: Sequence[int] = (0,) * SHARD_COUNT) -> int:
        """Completes the layer and counts its cells. Raises Unavailable if a batch was lost."""
        commands = [
            self.nodes.script(scripts.FINISH_LAYER, shard, self.name, count)
            for shard, count in enumerate(batch_counts)
        ]
        return sum(_write(self.nodes, commands))

    def retain(self) -> None:
        """Stops the layer from expiring. Raises DamagedData if any shard has lost data."""
        statuses = self.nodes.broadcast_script(scripts.RETAIN_LAYER, self.name, self.erasure)
        if STATUS_DATA_LOST in statuses:
            raise damaged_data_error(f"the tail of view {self.view}")

    def scan(self) -> Iterator[Cell]:
        """Yields all cells, possibly more than once. Raises DamagedData if any are lost."""
        for shard in SHARDS:
            yield from self._scan_shard(shard)

    def _scan_shard(self, shard: int) -> Iterator[Cell]:
        # If the shard moves to another node, the cursor skips cells. Only counting reveals that.
        description = f"a cell of view {self.view}"
        for _ in range(_SCAN_ATTEMPTS):
            keys, metadata = set(), {}
            for name, raw in self._scan_fields(shard):
                if name.startswith(CELL_FIELD_PREFIX):
                    key = name.removeprefix(CELL_FIELD_PREFIX)
                    keys.add(key)
                    yield key, unseal_cell(key, raw, description)
                else:
                    metadata[name] = raw
            is_complete = metadata.get(MARKER_FIELD) == b"%d" % len(keys)
            if is_complete and int(metadata.get(scripts.ERASURE_FIELD, -1)) >= self.erasure:
                return
            self.retain()
        raise Unavailable(f"the tail of view {self.view} moved while it was read", "Try again.")

    def _scan_fields(self, shard: int) -> Iterator[tuple[bytes, bytes]]:
        cursor = b"0"
        while True:
            scan = self.nodes.command(
                b"HSCAN", shard, self.name, cursor, b"COUNT", _SCAN_BATCH_SIZE
            )
            ((cursor, fields),) = self.nodes.run([scan])
            yield from zip(fields[::2], fields[1::2], strict=True)
            if cursor == b"0":
                return


@dataclass(frozen=True, slots=True)
class ClusterPartWriter:
    """A PartWriter for a Redis Cluster. The keys of a part must be distinct."""

    options: RedisOptions
    prefix: str
    seeds: Sequence[Address]
    name: str
    limits: BatchLimits

    def __call__(self, cells: Iterable[Cell]) -> TailPart:
        """Writes the cells. Raises Unavailable if the tail is no longer being written."""
        count, nodes = 0, ClusterNodes(self.options, self.prefix, self.seeds)
        with translate_errors("the online store"), closing(nodes):
            for batch in self.limits.encode_batches(cells):
                commands = [
                    nodes.script(scripts.APPEND_CELLS, shard, self.name, 0, *fields)
                    for shard, fields in split_by_shard(batch).items()
                ]
                _write(nodes, commands)
                count += len(batch)
        return TailPart(count, count)


def _write(nodes: ClusterNodes, commands: list[Command]) -> list[int]:
    statuses: list[int] = retry_timeouts(partial(nodes.run, commands))
    if STATUS_DATA_LOST in statuses:
        raise lost_write_error()
    return statuses
