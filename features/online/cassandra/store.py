"""A horizontally scalable online store on Cassandra, using quorum reads and writes.

Each entity is one partition and is read by one query. Versions are updated by compare-and-set on
the view's ledger, and a tail or head is visible once the ledger references it. Head write
timestamps increase with the log offset, so writes may arrive out of order. Unreferenced parts are
deleted key by key after a grace period that lets in-flight reads finish.
"""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence

from tondo.features.errors import DamagedData, Unavailable
from tondo.features.online import catalog
from tondo.features.online.cassandra.cells import (
    entity_key,
    new_head_name,
    new_tail_name,
    removal_timestamp,
    unpack_head_cell,
)
from tondo.features.online.cassandra.connection import Database, first_success
from tondo.features.online.cassandra.ledger import VersionPart, ViewLedger, version_parts
from tondo.features.online.cassandra.ledgers import Ledgers
from tondo.features.online.cassandra.part_writer import CassandraPartWriter
from tondo.features.online.cassandra.parts import PartKey, PartStore, require_complete_copy
from tondo.features.online.cassandra.positions import Positions
from tondo.features.online.catalog import TailFile, VersionEntry
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.loading.tail_layers import TailUpdate
from tondo.features.online.loading.tail_parts import PartWriter, TailPart
from tondo.features.online.provenance import Head, Version
from tondo.features.online.scanning import ScannableStore
from tondo.features.online.sealing import unseal_cell
from tondo.features.online.store import Cell, EntityKey, OnlineStore, TailSummary
from tondo.features.system.clock import Clock

GRACE_PERIOD_S = 600.0
"""How long dropped versions can still be read, in seconds."""

CACHE_TTL_S = 1.0
"""How long versions and positions are cached, in seconds."""

_US_PER_SECOND = 1_000_000
_MAX_TIME = (1 << 63) - 1
_MAX_ATTEMPTS = 3


class CassandraStore(OnlineStore, ScannableStore):
    """An OnlineStore backed by a shared Cassandra cluster.

    A process sees its own writes immediately, and other processes' writes within ``life_s``
    seconds. Each head has a single writer; if two briefly overlap, the higher offset wins. Raises
    DamagedData for corrupt cells.
    """

    def __init__(
        self,
        database: Database,
        *,
        clock: Clock,
        grace_s: float = GRACE_PERIOD_S,
        life_s: float = CACHE_TTL_S,
    ) -> None:
        self._database = database
        self._clock = clock
        self._grace_us = int(grace_s * _US_PER_SECOND)
        ttl_us = int(life_s * _US_PER_SECOND)
        self._ledgers = Ledgers(database, clock, ttl_us)
        self._positions = Positions(database, clock, ttl_us)
        self._parts = PartStore(database)

    def write_tail(self, version: Version, cells: Iterable[Cell]) -> int:
        """Stores the complete tail of a version and returns its number of cells.

        Raises Conflict if that takes longer than a day.
        """
        return self._write_layer(TailUpdate(version, cells))

    def accepts_parts(self, view: str) -> bool:
        """Returns True: any process can connect to Cassandra."""
        return True

    def write_tail_parts(
        self, version: Version, write_parts: Callable[[PartWriter], Sequence[TailPart]]
    ) -> int:
        """Writes a tail from several processes; see ``SupportsTailParts``."""

        def write_cells(tail: VersionPart) -> tuple[int, frozenset[str]]:
            parts = write_parts(CassandraPartWriter(self._database.options, version.view, tail))
            lacking = self._ledgers.now(version.view).lacking
            acked_by = frozenset(
                name for name in self._database.data_centres.all if (name, tail.name) not in lacking
            )
            return sum(part.cells for part in parts), require_complete_copy(acked_by)

        return self._build_layer(TailUpdate(version, ()), write_cells)

    def update_tail(self, version: Version, base: Version, cells: Iterable[Cell]) -> None:
        update = TailUpdate.plan(self._ledgers.now(version.view).entries, version, base, cells)
        if update.is_empty:
            self._ledgers.change(
                version.view,
                lambda ledger: ledger.with_entries(
                    update.commit(ledger.entries), self._clock.now()
                ),
            )
        else:
            self._write_layer(update)

    def tail_summary(self, version: Version) -> TailSummary | None:
        ledger = self._ledgers.now(version.view)
        entry = catalog.get_entry(ledger.entries, version)
        for data_center, name in ledger.lacking:
            if name in catalog.part_names(entry):
                raise DamagedData(
                    f"data center {data_center} has incomplete data for {version.view}",
                    "Materialize the view again.",
                )
        return entry.summary

    def _write_layer(self, update: TailUpdate) -> int:
        view = update.version.view
        return self._build_layer(
            update, lambda tail: self._parts.write_tail(view, tail, update.cells, update.merged)
        )

    def _build_layer(
        self, update: TailUpdate, write_cells: Callable[[VersionPart], tuple[int, frozenset[str]]]
    ) -> int:
        view, ledgers = update.version.view, self._ledgers
        now = self._clock.now()
        tail = VersionPart(update.version.number, new_tail_name(now), now)
        ledgers.change(view, lambda ledger: ledger.with_new_tail(tail))
        try:
            count, acked_by = write_cells(tail)
            incomplete_data_centers = set(self._database.data_centres.all) - acked_by
            ledgers.change(
                view,
                lambda ledger: ledger.with_complete_tail(
                    update, tail, count, self._clock.now(), incomplete_data_centers
                ),
            )
        except BaseException:
            with contextlib.suppress(Unavailable):  # otherwise it counts as abandoned after a day
                ledgers.change(
                    view, lambda ledger: ledger.with_failed_tail(tail, self._clock.now())
                )
            raise
        self._collect_garbage(view)
        return count

    def write_head(
        self, version: Version, partition: int, cells: Iterable[Cell], head: Head
    ) -> None:
        """Upserts a head's cells, then updates the head's log position.

        Between the two steps, readers get the new position from the replaced cells. Raises BadInput
        for an unknown partition.
        """
        catalog.check_partition(version, partition)
        new_cells = dict(cells)
        name = self._head(version, partition, head.offset)
        previous_position = self._positions.now(version.view, name)
        if head.offset < previous_position.head.offset:
            return
        position = previous_position.advance_to(head)
        part = VersionPart(version.number, name, 0)
        all_cells, acked_by = self._parts.fill_head(version.view, part, new_cells, position)
        lagging_data_centers = self._parts.backlog.after(
            name, previous_position, all_cells, acked_by
        )
        self._positions.write(name, dataclasses.replace(position, behind=lagging_data_centers))

    def publish(self, version: Version, summary: TailSummary | None = None) -> None:
        self._ledgers.change(
            version.view,
            lambda ledger: ledger.with_entries(
                catalog.with_current_version(ledger.entries, version, summary), self._clock.now()
            ),
        )

    def versions(self, view: str) -> tuple[Version, ...]:
        return catalog.published_versions(self._ledgers.now(view).entries)

    def read(self, entities: Sequence[EntityKey], at: int) -> list[EntityCells]:
        for _ in range(_MAX_ATTEMPTS):
            started_at = self._clock.now()
            results = self._read_with_failover(entities, at)
            # A process that was suspended may have read a version while it was being removed.
            if not self._grace_us or self._clock.now() - started_at < self._grace_us // 2:
                return results
        raise Unavailable(
            "Cassandra read timed out after several minutes",
            "Check whether this machine was suspended.",
        )

    def entry(self, version: Version) -> VersionEntry:
        """Returns a version's entry. Raises Unavailable if the local data center lacks cells."""
        ledger, home = self._ledgers.now(version.view), self._database.data_centres.home
        entry = catalog.get_entry(ledger.entries, version)
        if any((home, name) in ledger.lacking for name in catalog.part_names(entry)):
            raise IncompleteCopy(home, version.view)
        return entry

    def scan_layer(self, version: Version, layer: TailFile) -> Iterator[Cell]:
        view, home = version.view, self._database.data_centres.home
        part = view, layer.written_by or version.number, layer.name
        for stored_key, raw in self._parts.scan(part, home):
            key = entity_key(view, stored_key)
            yield key, unseal_cell(key, raw, f"a cell of view {view}")

    def scan_head_keys(self, version: Version) -> Iterator[bytes]:
        for name in filter(None, self.entry(version).heads):
            for entities in self._parts.scan_manifest(name, self._database.data_centres.home):
                yield from (entity_key(version.view, each) for each in entities)

    def head_positions(self, version: Version) -> tuple[Head, ...]:
        home = self._database.data_centres.home
        return tuple(self._head_positions(self.entry(version), home, strict=True))

    def views(self) -> tuple[str, ...]:
        views = self._ledgers.views()
        return tuple(sorted(v for v in views if self._ledgers.now(v).entries))

    def erase(self, view: str, keys: Collection[bytes]) -> int:
        """Removes entities from every version of a view; returns the number of removed cells.

        This includes dropped versions, and tails that are being written or were never finished.
        """
        # The deletions are not atomic, so mark the versions first.
        self._ledgers.change(
            view,
            lambda ledger: ledger.with_entries(
                catalog.mark_all_erased(ledger.entries), self._clock.now()
            ),
        )
        keys_to_erase, ledger = set(keys), self._ledgers.now(view)
        live_parts = {part.name for part in ViewLedger(ledger.entries).parts()}
        removed_counts = {
            part.name: self._parts.erase(view, part, keys_to_erase) for part in ledger.parts()
        }
        return sum(count for name, count in removed_counts.items() if name in live_parts)

    def incomplete_views(self) -> dict[str, tuple[str, ...]]:
        """Returns the views that are incomplete in each data center."""
        views_by_data_center: dict[str, list[str]] = {
            name: [] for name in self._database.data_centres.all
        }
        for view in self.views():
            ledger = self._ledgers.now(view)
            for name, views in views_by_data_center.items():
                try:
                    entry = _entry_at(ledger, _MAX_TIME, name, strict=True)
                    if entry is not None:
                        self._head_positions(entry, name, strict=True)
                except IncompleteCopy:
                    views.append(view)
        return {name: tuple(views) for name, views in views_by_data_center.items()}

    def remains(self) -> tuple[str, ...]:
        """Describes the erased data that stays in Cassandra's files until compaction."""
        gc_grace_s = self._database.grace_s()
        return (
            "Cassandra's files: cells until the next compaction, keys (in tombstones) until the "
            f"first compaction after {gc_grace_s} s (gc_grace_seconds); "
            "after that time, `nodetool compact` on every node removes both",
        )

    def drop(self, version: Version) -> None:
        """Drops a version and its heads, if present. Raises Conflict for the current version.

        The version is hidden from new reads. Its cells are deleted by the first write to the view
        after the grace period.
        """
        self._ledgers.change(
            version.view,
            lambda ledger: ledger.with_entries(
                catalog.without_version(ledger.entries, version), self._clock.now()
            ),
        )
        self._collect_garbage(version.view)

    def _read_with_failover(
        self, entities: Sequence[EntityKey], query_time: int
    ) -> list[EntityCells]:
        """Reads entities from the first data center that has complete data.

        Falls back to the first data center that responds.
        """
        names = self._database.data_centres.read_order()
        lagging_data_centers: list[str] = []
        for name in names[:-1]:
            try:
                return self._read_from_data_center(name, entities, query_time, strict=True)
            except IncompleteCopy:
                lagging_data_centers.append(name)
            except Unavailable:
                continue
        try:
            return self._read_from_data_center(
                names[-1], entities, query_time, strict=bool(lagging_data_centers)
            )
        except Unavailable:
            if not lagging_data_centers:
                raise
        return first_success(
            lagging_data_centers,
            lambda name: self._read_from_data_center(name, entities, query_time, strict=False),
        )

    def _read_from_data_center(
        self, name: str, entities: Sequence[EntityKey], query_time: int, strict: bool
    ) -> list[EntityCells]:
        """Reads from one data center. In ``strict`` mode, fails if its data is incomplete."""
        ledgers = self._ledgers.seen(view for view, _ in entities)
        entries = {
            view: _entry_at(snapshot.ledger, query_time, name, strict)
            for view, snapshot in ledgers.items()
        }
        positions = {
            view: self._head_positions(entry, name, strict)
            for view, entry in entries.items()
            if entry
        }
        parts = {view: _part_keys(entry) for view, entry in entries.items() if entry}
        parts_by_key: dict[bytes, list[PartKey]] = {}
        for view, key in dict.fromkeys(entities):
            if view in parts:
                parts_by_key.setdefault(key, []).extend(parts[view])
        cells = self._parts.read(name, parts_by_key) if parts_by_key else {}
        return [
            EntityCells()
            if (entry := entries[view]) is None
            else _decode_entity_cells(entry, key, cells, positions[view])
            for view, key in entities
        ]

    def _head_positions(self, entry: VersionEntry, data_center: str, strict: bool) -> list[Head]:
        """Returns a lower bound on each partition's head position in a data center."""
        names = [name for name in entry.heads if name is not None]
        positions = dict(zip(names, self._positions.seen(entry.version.view, names), strict=True))
        if strict and any(data_center in dict(position.behind) for position in positions.values()):
            raise IncompleteCopy(data_center, entry.version.view)
        initial_position = Head(0, None, entry.version.cut)
        return [
            initial_position
            if name is None
            else positions[name].at(data_center) or initial_position
            for name in entry.heads
        ]

    def _head(self, version: Version, partition: int, offset: int) -> str:
        """Returns the name of a partition's head, creating it at ``offset`` if necessary."""
        existing_name = catalog.get_entry(self._ledgers.now(version.view).entries, version).heads[
            partition
        ]
        if existing_name is not None:
            return existing_name
        name = new_head_name(partition, offset, self._clock.now())

        def with_new_head(ledger: ViewLedger) -> ViewLedger:
            if catalog.get_entry(ledger.entries, version).heads[partition] is not None:
                return ledger
            entries = catalog.with_head(ledger.entries, version, partition, name)
            return ledger.with_entries(entries, self._clock.now())

        self._ledgers.change(version.view, with_new_head)
        return self._head(version, partition, offset)

    def _collect_garbage(self, view: str) -> None:
        """Deletes garbage older than the grace period. Failures are retried on the next write."""
        now = self._clock.now()
        cutoff = now - self._grace_us
        with contextlib.suppress(Unavailable):
            expired_parts = tuple(p for p in self._ledgers.now(view).garbage if p.since <= cutoff)
            for part in expired_parts:
                last_position = self._positions.now(view, part.name)
                self._parts.remove(view, part, removal_timestamp(part.name, last_position, now))
                self._positions.remove(part.name)
            if expired_parts:
                self._ledgers.change(view, lambda ledger: ledger.without_garbage(expired_parts))


class IncompleteCopy(Unavailable):
    """Raised when a data center is reachable but its copy of a view is incomplete."""

    def __init__(self, data_center: str, view: str) -> None:
        super().__init__(
            f"data center {data_center} has incomplete data for view {view}",
            "Materialize the view again: the data center was down during a write.",
        )


def _entry_at(
    ledger: ViewLedger, query_time: int, data_center: str, strict: bool
) -> VersionEntry | None:
    """Returns the version entry to serve at query time ``query_time``.

    Falls back to an earlier version if the data center's copy is incomplete.
    """
    version = catalog.version_at(catalog.published_versions(ledger.entries), query_time)
    if version is None:
        return None
    entries = ledger.complete_versions(data_center)
    available_versions = [entry.version for entry in entries]
    if version not in available_versions:
        if strict or not available_versions:
            raise IncompleteCopy(data_center, version.view)
        version = catalog.version_at(available_versions, query_time) or version
    return catalog.get_entry(entries, version)


def _part_keys(entry: VersionEntry) -> list[PartKey]:
    return [(entry.version.view, number, name) for number, name in version_parts(entry)]


def _decode_entity_cells(
    entry: VersionEntry,
    key: bytes,
    cells: Mapping[tuple[bytes, str], bytes],
    positions: Sequence[Head],
) -> EntityCells:
    """Decodes an entity's tail and head cells.

    If a cell was written after its head's recorded position, the cell's position is reported.
    """
    description = f"a cell of view {entry.version.view}"
    assert entry.tail is not None, "a published version must have a tail"
    raw = cells.get((key, entry.tail.name))
    for layer in entry.lower_layers:
        if raw is None:
            raw = cells.get((key, layer.name))
    tail = None if raw is None else unseal_cell(key, raw, description)
    heads: list[bytes | None] = []
    head_positions: list[Head] = []
    for name, position in zip(entry.heads, positions, strict=True):
        raw = None if name is None else cells.get((key, name))
        if raw is None:
            heads.append(None)
            head_positions.append(position)
            continue
        cell_position, cell = unpack_head_cell(key, raw, description)
        heads.append(cell)
        head_positions.append(cell_position if cell_position.offset > position.offset else position)
    return EntityCells(entry.version, tail, tuple(heads), tuple(head_positions))
