"""Cassandra storage for the cells and manifests of tails and heads."""

from __future__ import annotations

import uuid
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from tondo.features.errors import Unavailable
from tondo.features.online.cassandra.cells import (
    StoredPosition,
    head_timestamp,
    pack_head_cell,
    partition_key,
)
from tondo.features.online.cassandra.connection import Database, Row, Statement
from tondo.features.online.cassandra.ledger import VersionPart
from tondo.features.online.catalog import TailFile
from tondo.features.online.provenance import Head
from tondo.features.online.sealing import seal_cell
from tondo.features.online.store import Cell, batch_cells

_MANIFEST_BUCKETS = 64
_CHUNK_CELLS, _CHUNK_BYTES = 512, 1 << 20
_MAX_TRACKED_ENTITIES = 200_000

_WHERE_CELL = "WHERE entity = ? AND feature_view = ? AND version = ? AND part = ?"
_WRITE_CELL = Statement(
    "INSERT INTO {keyspace}.cells (entity, feature_view, version, part, cell) "
    "VALUES (?, ?, ?, ?, ?) USING TIMESTAMP ?"
)
_READ_CELLS = Statement(
    "SELECT entity, part, cell FROM {keyspace}.cells "
    "WHERE entity = ? AND (feature_view, version, part) IN ?"
)
_READ_CELLS_OF_MANY = Statement(_READ_CELLS.cql.replace("entity = ?", "entity IN ?"))
_ENTITIES_PER_QUERY = 16
"""The driver's cost is mostly per query. Longer lists would overload the coordinator."""
_READ_CELL = Statement(f"SELECT cell FROM {{keyspace}}.cells {_WHERE_CELL}")
_CELL_EXISTS = Statement(f"SELECT part FROM {{keyspace}}.cells {_WHERE_CELL}")
_DELETE_CELL = Statement(f"DELETE FROM {{keyspace}}.cells USING TIMESTAMP ? {_WHERE_CELL}")
_READ_WRITE_TIME = Statement(f"SELECT WRITETIME(cell) FROM {{keyspace}}.cells {_WHERE_CELL}")
_WRITE_MANIFEST = Statement(
    "INSERT INTO {keyspace}.manifests (part, bucket, chunk, entities) VALUES (?, ?, ?, ?)"
)
_READ_MANIFEST = Statement(
    "SELECT entities FROM {keyspace}.manifests WHERE part = ? AND bucket = ?"
)
_READ_MANIFEST_CHUNKS = Statement(
    "SELECT chunk, entities FROM {keyspace}.manifests WHERE part = ? AND bucket = ?"
)
_DELETE_MANIFEST_CHUNK = Statement(
    "DELETE FROM {keyspace}.manifests WHERE part = ? AND bucket = ? AND chunk = ?"
)
_DELETE_MANIFEST = Statement("DELETE FROM {keyspace}.manifests WHERE part = ? AND bucket = ?")

PartKey = tuple[str, int, str]
"""A (view, version number, part name) tuple."""
LaggingDataCenters = tuple[tuple[str, Head | None], ...]
"""A (data center, last complete position) pair for each incomplete copy of a head."""
_MAX_BACKLOG_CELLS = 50_000


class PartStore:
    """Reads, writes and deletes the cells of a store's tails and heads."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._manifest_cache: set[tuple[str, bytes]] = set()
        self.backlog = Backlog(database.data_centres.all)

    def write_tail(
        self,
        view: str,
        tail: VersionPart,
        cells: Iterable[Cell],
        merged_layers: Sequence[TailFile] = (),
    ) -> tuple[int, frozenset[str]]:
        """Writes a tail. Returns the cell count and the data centers with a complete copy.

        For duplicate keys, the last cell wins. Each out-of-order key requires a read to detect
        duplicates. Only one chunk is held in memory at a time.

        ``merged_layers`` are copied first, oldest first. Their overridden cells are counted too.
        """
        count, acked_by = 0, frozenset(self._database.data_centres.all)
        # The highest write timestamp wins, so each layer gets a lower one than the next.
        for timestamp, layer in enumerate(merged_layers, tail.since - len(merged_layers)):
            for chunk in chunk_cells(self.scan((view, layer.written_by, layer.name))):
                count += len(chunk)
                self._add_to_manifest(tail.name, list(chunk))
                acked_by &= self._write_cells(view, tail, chunk, timestamp)
        max_key: bytes | None = None
        for index, chunk in enumerate(chunk_cells(cells)):
            out_of_order_keys = [] if max_key is None else [key for key in chunk if key <= max_key]
            count += len(chunk) - self._count_existing(view, tail, out_of_order_keys)
            max_key = max(chunk) if max_key is None else max(max_key, *chunk)
            acked_by &= self.write_chunk(view, tail, chunk, tail.since + index)
        return count, require_complete_copy(acked_by)

    def write_chunk(
        self, view: str, tail: VersionPart, chunk: Mapping[bytes, bytes], timestamp: int
    ) -> frozenset[str]:
        """Adds cells to a tail, and returns the data centers that acknowledged all of them."""
        cells_by_entity = {partition_key(key): seal_cell(key, cell) for key, cell in chunk.items()}
        self._add_to_manifest(tail.name, list(cells_by_entity))
        return self._write_cells(view, tail, cells_by_entity, timestamp)

    def fill_head(
        self, view: str, head: VersionPart, cells: Mapping[bytes, bytes], position: StoredPosition
    ) -> tuple[dict[bytes, bytes], frozenset[str]]:
        """Writes head cells at a position, without overwriting cells from a later position.

        Returns the written cells, including any from the backlog, and the data centers that
        acknowledged all of them.
        """
        new_cells = {
            partition_key(key): pack_head_cell(key, cell, position.head)
            for key, cell in cells.items()
        }
        all_cells = self.backlog.with_pending(head.name, new_cells)
        timestamp = head_timestamp(head.name, position)
        acked_by = frozenset(self._database.data_centres.all)
        for chunk in chunk_cells(all_cells.items()):
            self._add_new_to_manifest(head.name, list(chunk))
            acked_by &= self._write_cells(view, head, chunk, timestamp)
        return all_cells, require_complete_copy(acked_by)

    def read(
        self, data_centre: str, places: Mapping[bytes, Sequence[PartKey]]
    ) -> dict[tuple[bytes, str], bytes]:
        """Returns the stored cells by (key, part name), using concurrent queries."""
        keys = {partition_key(key): key for key in places}
        entities_by_parts: dict[tuple[PartKey, ...], list[bytes]] = {}
        for entity, key in keys.items():
            entities_by_parts.setdefault(tuple(places[key]), []).append(entity)
        if len(entities_by_parts) == len(keys):  # the driver sends these straight to a replica
            lookups = [(entity, list(parts)) for parts, (entity,) in entities_by_parts.items()]
            results = self._database.at(data_centre, _READ_CELLS, lookups)
        else:
            queries = [
                (entities[start : start + _ENTITIES_PER_QUERY], list(parts))
                for parts, entities in entities_by_parts.items()
                for start in range(0, len(entities), _ENTITIES_PER_QUERY)
            ]
            results = self._database.at(data_centre, _READ_CELLS_OF_MANY, queries)
        return {(keys[entity], part): cell for rows in results for entity, part, cell in rows}

    def scan(self, part: PartKey, data_center: str = "") -> Iterator[tuple[bytes, bytes]]:
        """Yields each partition key and stored cell of a part once.

        Without ``data_center``, each query goes to the first one that responds.
        """
        for entities in self.scan_manifest(part[2], data_center):
            results = self._query(data_center, _READ_CELL, [(each, *part) for each in entities])
            for entity, rows in zip(entities, results, strict=True):
                yield from ((entity, cell) for (cell,) in rows)

    def scan_manifest(self, name: str, data_center: str = "") -> Iterator[list[bytes]]:
        """Yields the distinct partition keys of a part, in chunks."""
        # A merged layer's manifest repeats keys. Copying the repeats would make it grow forever.
        seen_entities: set[bytes] = set()
        for bucket in range(_MANIFEST_BUCKETS):
            (rows,) = self._query(data_center, _READ_MANIFEST, [(name, bucket)])
            for (chunk,) in rows:
                entities = [entity for entity in chunk if entity not in seen_entities]
                seen_entities.update(entities)
                yield entities

    def _query(
        self, data_center: str, statement: Statement, values: Sequence[Row]
    ) -> list[list[Row]]:
        if data_center:
            return self._database.at(data_center, statement, values)
        return self._database.execute_many(statement, values)

    def remove(self, view: str, part: VersionPart, timestamp: int) -> None:
        """Deletes a part's cells and then its manifest. Safe to retry if interrupted."""
        for bucket in range(_MANIFEST_BUCKETS):
            for (entities,) in self._database.rows(_READ_MANIFEST, (part.name, bucket)):
                rows = [(timestamp, entity, view, part.number, part.name) for entity in entities]
                self._database.write(_DELETE_CELL, rows)
            self._database.write(_DELETE_MANIFEST, [(part.name, bucket)])

    def erase(self, view: str, part: VersionPart, keys: Collection[bytes]) -> int:
        """Deletes entities from a part and its manifest. Returns the number of deleted cells.

        Each tombstone reuses the deleted cell's timestamp, so it does not shadow later writes.
        """
        entities = {partition_key(key) for key in keys}
        queries = [(entity, view, part.number, part.name) for entity in entities]
        write_times: dict[Row, int] = {}
        for name in self._database.data_centres.all:
            for row, rows in zip(
                queries, self._database.at(name, _READ_WRITE_TIME, queries), strict=True
            ):
                if rows:
                    write_times[row] = max(rows[0][0], write_times.get(row, 0))
        cells = [(timestamp, *row) for row, timestamp in write_times.items()]
        self._database.write_everywhere(_DELETE_CELL, cells)
        for bucket in range(_MANIFEST_BUCKETS):
            for chunk_id, manifest in self._database.rows(
                _READ_MANIFEST_CHUNKS, (part.name, bucket)
            ):
                remaining_entities = [entity for entity in manifest if entity not in entities]
                if not remaining_entities:
                    self._database.write_everywhere(
                        _DELETE_MANIFEST_CHUNK, [(part.name, bucket, chunk_id)]
                    )
                elif len(remaining_entities) < len(manifest):
                    self._database.write_everywhere(
                        _WRITE_MANIFEST, [(part.name, bucket, chunk_id, remaining_entities)]
                    )
        self._manifest_cache -= {(part.name, entity) for entity in entities}
        self.backlog.discard_entities(part.name, entities)
        return len(cells)

    def _write_cells(
        self, view: str, part: VersionPart, cells_by_entity: Mapping[bytes, bytes], timestamp: int
    ) -> frozenset[str]:
        rows = [
            (entity, view, part.number, part.name, cell, timestamp)
            for entity, cell in cells_by_entity.items()
        ]
        return self._database.write(_WRITE_CELL, rows)

    def _add_to_manifest(self, name: str, entities: list[bytes]) -> None:
        """Appends entities to a part's manifest."""
        chunk_id = uuid.uuid4()
        self._database.write(
            _WRITE_MANIFEST, [(name, chunk_id.int % _MANIFEST_BUCKETS, chunk_id, entities)]
        )

    def _add_new_to_manifest(self, name: str, entities: list[bytes]) -> None:
        """Appends entities to a part's manifest, skipping any this process added recently."""
        new_entities = [entity for entity in entities if (name, entity) not in self._manifest_cache]
        if new_entities:
            self._add_to_manifest(name, new_entities)
            if len(self._manifest_cache) > _MAX_TRACKED_ENTITIES:
                self._manifest_cache.clear()
            self._manifest_cache.update((name, entity) for entity in new_entities)

    def _count_existing(self, view: str, tail: VersionPart, keys: list[bytes]) -> int:
        """Counts the keys that are already in the tail."""
        rows = [(partition_key(key), view, tail.number, tail.name) for key in keys]
        return sum(bool(key_rows) for key_rows in self._database.execute_many(_CELL_EXISTS, rows))


def chunk_cells(cells: Iterable[Cell]) -> Iterator[dict[bytes, bytes]]:
    """Splits cells into chunks whose keys fit into one manifest row."""
    return batch_cells(cells, _CHUNK_BYTES, _CHUNK_CELLS)


def require_complete_copy(acked_by: frozenset[str]) -> frozenset[str]:
    """Returns the data centers with a complete copy. Raises Unavailable if there are none."""
    if not acked_by:
        raise Unavailable(
            "incomplete write: every data center was down for part of the operation",
            "Retry the write.",
        )
    return acked_by


class Backlog:
    """Head cells from this process that some data center has not acknowledged yet.

    Cassandra eventually replicates a write that only one data center acknowledged, but does not
    report when. The missed cells are therefore rewritten with each flush until a quorum in every
    data center has them. Cells that another process failed to write are not tracked; in that case
    the data center stays behind until the view's next version.
    """

    def __init__(self, data_centers: Collection[str]) -> None:
        self._data_centers = tuple(data_centers)
        self._pending_cells: dict[str, dict[bytes, bytes]] = {}

    def with_pending(self, part: str, cells: dict[bytes, bytes]) -> dict[bytes, bytes]:
        """Returns ``cells`` merged with the unacknowledged cells of earlier flushes."""
        pending_cells = self._pending_cells.get(part)
        return cells if pending_cells is None else {**pending_cells, **cells}

    def after(
        self,
        part: str,
        previous_position: StoredPosition,
        cells: Mapping[bytes, bytes],
        acked_by: Collection[str],
    ) -> LaggingDataCenters:
        """Records a flush's acknowledgments and returns the data centers that still lag."""
        if len(acked_by) == len(self._data_centers) and not previous_position.behind:
            self._pending_cells.pop(part, None)
            return ()
        has_full_backlog = not previous_position.behind or part in self._pending_cells
        previous_head = None if previous_position.again < 0 else previous_position.head
        lagging_data_centers = dict(previous_position.behind)
        for name in self._data_centers:
            if name not in acked_by:
                lagging_data_centers.setdefault(name, previous_head)
            elif has_full_backlog:
                lagging_data_centers.pop(name, None)
        if lagging_data_centers and has_full_backlog and len(cells) <= _MAX_BACKLOG_CELLS:
            self._pending_cells[part] = dict(cells)
        else:
            self._pending_cells.pop(part, None)
        return tuple(sorted(lagging_data_centers.items()))

    def discard_entities(self, part: str, entities: Collection[bytes]) -> None:
        """Drops the pending cells of erased entities."""
        for entity in entities:
            self._pending_cells.get(part, {}).pop(entity, None)
