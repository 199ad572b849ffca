"""An in-memory online store for tests and experiments."""

from __future__ import annotations

import itertools
import threading
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence

from tondo.features.online import catalog
from tondo.features.online.catalog import Entries, TailFile, VersionEntry
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.loading.tail_layers import TailUpdate
from tondo.features.online.provenance import Head, Version
from tondo.features.online.scanning import ScannableStore
from tondo.features.online.store import Cell, EntityKey, OnlineStore, TailSummary


class MemoryStore(OnlineStore, ScannableStore):
    """A non-persistent, in-process OnlineStore."""

    def __init__(self) -> None:
        self._entries: dict[str, Entries] = {}
        self._cells_by_part: dict[str | None, dict[bytes, bytes]] = {}
        self._positions: dict[str | None, Head] = {}
        self._names = map(str, itertools.count())
        self._lock = threading.Lock()

    def write_tail(self, version: Version, cells: Iterable[Cell]) -> int:
        tail = dict(cells)
        with self._lock:
            file = TailFile(next(self._names), len(tail), 0)
            self._cells_by_part[file.name] = tail
            self._update_entries(
                version.view, lambda entries: catalog.with_tail(entries, version, file)
            )
        return len(tail)

    def update_tail(self, version: Version, base: Version, cells: Iterable[Cell]) -> None:
        new_cells = dict(cells)
        with self._lock:
            entries = self._entries.get(version.view, ())
            update = TailUpdate.plan(entries, version, base, new_cells.items())
            if update.is_empty:
                self._update_entries(version.view, update.commit)
                return
            layer_cells: dict[bytes, bytes] = {}
            for layer in update.merged:
                layer_cells |= self._cells_by_part[layer.name]
            layer_cells |= new_cells
            file = TailFile(next(self._names), len(layer_cells), 0)
            self._cells_by_part[file.name] = layer_cells
            self._update_entries(version.view, lambda entries: update.commit(entries, file))

    def tail_summary(self, version: Version) -> TailSummary | None:
        return catalog.get_entry(self._entries.get(version.view, ()), version).summary

    def write_head(
        self, version: Version, partition: int, cells: Iterable[Cell], head: Head
    ) -> None:
        catalog.check_partition(version, partition)
        new_cells = dict(cells)
        with self._lock:
            entries = self._entries.get(version.view, ())
            name = catalog.get_entry(entries, version).heads[partition]
            if name is None:
                name = next(self._names)
                self._cells_by_part[name] = {}
                self._entries[version.view] = catalog.with_head(entries, version, partition, name)
            if head.offset >= self._positions.get(name, Head()).offset:
                self._cells_by_part[name] |= new_cells
                self._positions[name] = head

    def publish(self, version: Version, summary: TailSummary | None = None) -> None:
        with self._lock:
            self._update_entries(
                version.view,
                lambda entries: catalog.with_current_version(entries, version, summary),
            )

    def versions(self, view: str) -> tuple[Version, ...]:
        return catalog.published_versions(self._entries.get(view, ()))

    def read(self, entities: Sequence[EntityKey], at: int) -> list[EntityCells]:
        with self._lock:
            return [self._find_cells(view, key, at) for view, key in entities]

    def entry(self, version: Version) -> VersionEntry:
        return catalog.get_entry(self._entries.get(version.view, ()), version)

    def scan_layer(self, version: Version, layer: TailFile) -> Iterator[Cell]:
        with self._lock:
            return iter([*self._cells_by_part.get(layer.name, {}).items()])

    def scan_head_keys(self, version: Version) -> Iterator[bytes]:
        with self._lock:
            heads = (self._cells_by_part.get(name, {}) for name in self.entry(version).heads)
            return iter([key for cells in heads for key in cells])

    def views(self) -> tuple[str, ...]:
        with self._lock:
            return tuple(sorted(view for view, entries in self._entries.items() if entries))

    def erase(self, view: str, keys: Collection[bytes]) -> int:
        with self._lock:
            parts = [
                self._cells_by_part[n]
                for n in catalog.referenced_files(self._entries.get(view, ()))
            ]
            count = sum(part.pop(key, None) is not None for part in parts for key in set(keys))
            if count:
                self._update_entries(view, catalog.mark_all_erased)
            return count

    def remains(self) -> tuple[str, ...]:
        """Returns an empty tuple: erasure leaves no residual data."""
        return ()

    def drop(self, version: Version) -> None:
        with self._lock:
            self._update_entries(
                version.view, lambda entries: catalog.without_version(entries, version)
            )

    def _update_entries(self, view: str, transform: Callable[[Entries], Entries]) -> None:
        old_entries = self._entries.get(view, ())
        new_entries = self._entries[view] = transform(old_entries)
        for name in catalog.referenced_files(old_entries) - catalog.referenced_files(new_entries):
            del self._cells_by_part[name]

    def _find_cells(self, view: str, key: bytes, query_time: int) -> EntityCells:
        entries = self._entries.get(view, ())
        version = catalog.version_at(catalog.published_versions(entries), query_time)
        if version is None:
            return EntityCells()
        entry, initial_position = catalog.get_entry(entries, version), Head(0, None, version.cut)
        layers = (self._cells_by_part[layer.name] for layer in entry.layers)
        tail = next((cells[key] for cells in layers if key in cells), None)
        heads = tuple(self._cells_by_part.get(name, {}).get(key) for name in entry.heads)
        return EntityCells(
            version,
            tail,
            heads,
            tuple(self._positions.get(n, initial_position) for n in entry.heads),
        )
