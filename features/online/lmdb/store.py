"""An online store in LMDB files, read in place by every process on the node.

``versions.lmdb`` lists the versions and their files. Each tail and each partition's head is a
separate file, whose name is never reused. A file is committed once ``versions.lmdb`` references it,
so a crash leaves only complete versions, and the next write removes the leftovers. Readers check
the latest transaction id of ``versions.lmdb`` before each read, so every process sees a published
version immediately.

A removed file stays readable in processes that have it open, until their next read closes it.
"""

from __future__ import annotations

import contextlib
import functools
import os
import secrets
import threading
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import lmdb

from tondo.features.errors import DamagedData
from tondo.features.online import catalog
from tondo.features.online.catalog import Entries, TailFile, VersionEntry
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.lmdb import files
from tondo.features.online.lmdb.cells import (
    HeadFile,
    ReadSnapshot,
    VersionFiles,
    find_cells,
    scan_cells,
    to_lmdb_key,
    to_lmdb_row,
    write_to_head,
)
from tondo.features.online.loading.tail_layers import TailUpdate
from tondo.features.online.provenance import Head, Version
from tondo.features.online.scanning import ScannableStore
from tondo.features.online.sealing import damaged_data_error
from tondo.features.online.store import Cell, EntityKey, OnlineStore, TailSummary, view_file_prefix
from tondo.features.system.file_locks import is_locked, open_locked
from tondo.features.system.files import sync_folder

HEAD_MAP_SIZE = 16 << 30
"""The maximum size of a partition's head file, which grows on demand."""

_CATALOG_MAP_SIZE = 1 << 30
_MAX_READERS = 1024


@dataclass(slots=True)
class _OpenView:
    """The open files of a view's current version and its lazily opened previous version."""

    current: VersionFiles
    published: tuple[Version, ...]
    open_previous: Callable[[], VersionFiles]
    previous: VersionFiles | None = None

    def at(self, at: int) -> VersionFiles:
        """Returns the files of the version that serves a query time (UTC µs)."""
        current_files = self.current
        if (
            at >= current_files.version.cut
            or catalog.version_at(self.published, at) == current_files.version
        ):
            return current_files
        if self.previous is None:
            self.previous = self.open_previous()
        return self.previous


@dataclass(slots=True)
class _CatalogState:
    """A snapshot of ``versions.lmdb`` at transaction id ``number``."""

    number: int = -1
    raw: dict[bytes, bytes] = field(default_factory=dict)
    entries: dict[bytes, Entries] = field(default_factory=dict)
    serving: dict[str, _OpenView] = field(default_factory=dict)

    def entries_for(self, view: str) -> Entries:
        """Returns a view's version entries. Raises DamagedData if they are corrupt."""
        key = to_lmdb_key(view.encode())
        entries = self.entries.get(key)
        if entries is None and key in self.raw:
            return catalog.decode_entries(self.raw[key])
        return entries or ()


class LmdbStore(OnlineStore, ScannableStore):
    """An embedded OnlineStore shared by the processes on one node.

    Each head has a single writer process. Writes are durable when the call returns. Raises
    DamagedData for corrupt cells and Unavailable if the disk is full.
    """

    def __init__(self, root: Path, *, head_bytes: int = HEAD_MAP_SIZE) -> None:
        self._root = root
        self._head_bytes = head_bytes
        self._environments: dict[str, Any] = {}
        self._lock = threading.RLock()
        self._state = _CatalogState()
        with files.translate_errors(f"the online store {root}"):
            root.mkdir(parents=True, exist_ok=True)
            self._catalog = files.open_environment(
                root / "versions.lmdb",
                create=True,
                map_size=_CATALOG_MAP_SIZE,
                max_readers=_MAX_READERS,
            )
            self._catalog.reader_check()

    def write_tail(self, version: Version, cells: Iterable[Cell]) -> int:
        with files.translate_errors(f"the tail of view {version.view}"):
            return self._write_layer(TailUpdate(version, cells))

    def update_tail(self, version: Version, base: Version, cells: Iterable[Cell]) -> None:
        with files.translate_errors(f"the tail of view {version.view}"):
            entries = self._current_state().entries_for(version.view)
            update = TailUpdate.plan(entries, version, base, cells)
            if update.is_empty:
                self._update_entries(version.view, update.commit)
            else:
                self._write_layer(update)

    def _write_layer(self, update: TailUpdate) -> int:
        with self._create_tail_file(update.version) as path:
            merged_layers = [self._open_tail(layer) for layer in update.merged]
            count = files.build_tail(path, update.cells, merged_layers)
            layer = _describe_tail_file(path)
            self._update_entries(update.version.view, lambda entries: update.commit(entries, layer))
            return count

    def tail_summary(self, version: Version) -> TailSummary | None:
        with files.translate_errors(f"the tail of view {version.view}"):
            entry = catalog.get_entry(self._current_state().entries_for(version.view), version)
            for layer in entry.layers:
                self._check_tail(layer)
            return entry.summary

    def write_head(
        self, version: Version, partition: int, cells: Iterable[Cell], head: Head
    ) -> None:
        catalog.check_partition(version, partition)
        rows = [*map(to_lmdb_row, cells)]
        with files.translate_errors(f"the head of view {version.view}"):
            write_to_head(self._head(version, partition), rows, head)

    def publish(self, version: Version, summary: TailSummary | None = None) -> None:
        """Sets the view's current version.

        Raises NotFound if it has no tail, DamagedData if the tail is corrupt.
        """
        with files.translate_errors(f"version {version.number} of view {version.view}"):
            entry = catalog.get_entry(self._current_state().entries_for(version.view), version)
            for layer in entry.layers:
                # A new version's inherited layers were just checked by ``tail_summary``.
                if entry.published or not layer.written_by:
                    self._check_tail(layer)
            self._update_entries(
                version.view,
                lambda entries: catalog.with_current_version(entries, version, summary),
            )

    def versions(self, view: str) -> tuple[Version, ...]:
        with files.translate_errors(f"the version list of view {view}"):
            return catalog.published_versions(self._current_state().entries_for(view))

    def read(self, entities: Sequence[EntityKey], at: int) -> list[EntityCells]:
        while True:
            state = self._state
            try:
                if self._catalog.begin().id() != state.number:
                    state = self._refresh()
                return self._read(state, entities, at)
            except FileNotFoundError as error:
                # The version may have been dropped before its files were opened: then try again.
                if self._catalog.begin().id() == state.number:
                    raise files.translate_error("a version's file", error) from error
            except (lmdb.Error, OSError) as error:
                raise files.translate_error("the online store", error) from error

    def entry(self, version: Version) -> VersionEntry:
        with files.translate_errors(f"the version list of view {version.view}"):
            return catalog.get_entry(self._current_state().entries_for(version.view), version)

    def scan_layer(self, version: Version, layer: TailFile) -> Iterator[Cell]:
        with files.translate_errors(f"the tail of view {version.view}"):
            self._check_tail(layer)  # a damaged page could hide cells from a cursor
            yield from scan_cells(self._open_tail(layer), version.view)

    def scan_head_keys(self, version: Version) -> Iterator[bytes]:
        with files.translate_errors(f"the head of view {version.view}"):
            for name in filter(None, self.entry(version).heads):
                yield from (key for key, _ in scan_cells(self._open_head(name), version.view))

    def open_all(self) -> None:
        """Opens the files of all published versions, so that reads work after they are deleted.

        Raises DamagedData for a tail that is corrupt.
        """
        for view in self.views():
            with files.translate_errors(f"the version list of view {view}"):
                state = self._current_state()
                for version in catalog.published_versions(state.entries_for(view)):
                    open_view = state.serving.get(view) or self._open_view(state, view)
                    assert open_view is not None, "a published version must be readable"
                    for layer in catalog.get_entry(state.entries_for(view), version).layers:
                        self._check_tail(layer)
                    open_view.at(version.cut)

    def _check_tail(self, tail: TailFile) -> None:
        if files.file_checksum(self._root / tail.name) != tail.checksum:
            raise damaged_data_error(f"tail file {tail.name}")

    def remains(self) -> tuple[str, ...]:
        """Returns an empty tuple: erasure rewrites the files and leaves no residual data."""
        return ()

    def drop(self, version: Version) -> None:
        with files.translate_errors(f"version {version.number} of view {version.view}"):
            self._update_entries(
                version.view, lambda entries: catalog.without_version(entries, version)
            )
            self._current_state()

    def views(self) -> tuple[str, ...]:
        with files.translate_errors("the online store's version lists"):
            state = self._current_state()
            return tuple(sorted({e.version.view for view in state.entries.values() for e in view}))

    def erase(self, view: str, keys: Collection[bytes]) -> int:
        """Erases entities from every version of a view. Returns the number of deleted cells.

        Each affected file is rewritten without the entities. A single transaction on
        ``versions.lmdb`` then switches to the new files.
        """
        stored_keys, removed_counts = frozenset(map(to_lmdb_key, keys)), list[int]()

        @functools.cache  # versions share layers
        def erase_from_file(file: TailFile) -> TailFile:
            name = self._rewrite_without_keys(
                self._open_tail(file), file.name, stored_keys, removed_counts
            )
            return file if name == file.name else _describe_tail_file(self._root / name)

        def erase_from_layer(layer: TailFile) -> TailFile:
            return replace(
                erase_from_file(replace(layer, written_by=0)), written_by=layer.written_by
            )

        def erase_from_entry(entry: VersionEntry) -> VersionEntry:
            heads = tuple(
                name
                and self._rewrite_without_keys(
                    self._open_head(name), name, stored_keys, removed_counts
                )
                for name in entry.heads
            )
            return replace(entry.with_layers(map(erase_from_layer, entry.layers)), heads=heads)

        def erase_from_entries(entries: Entries) -> Entries:
            entries = tuple(map(erase_from_entry, entries))
            return catalog.mark_all_erased(entries) if any(removed_counts) else entries

        with files.translate_errors(f"the version list of view {view}"):
            self._update_entries(view, erase_from_entries)
            self._current_state()
        return sum(removed_counts)

    def _rewrite_without_keys(
        self, environment: Any, name: str, stored_keys: frozenset[bytes], removed_counts: list[int]
    ) -> str:
        """Copies a file without the keys and returns the new name, or ``name`` if none match."""
        with environment.begin() as txn:
            removed_counts.append(sum(txn.get(key) is not None for key in stored_keys))
        if not removed_counts[-1]:
            return name
        *label_parts, _, extension = name.split(".")
        copy_name = ".".join([*label_parts, secrets.token_hex(6), extension])
        files.copy_without(environment, self._root / copy_name, stored_keys)
        return copy_name

    def _read(
        self, state: _CatalogState, entities: Sequence[EntityKey], query_time: int
    ) -> list[EntityCells]:
        open_views = state.serving
        snapshots: dict[str, ReadSnapshot] = {}  # one snapshot per view for the whole batch
        results = []
        for view, key in entities:
            snapshot = snapshots.get(view)
            if snapshot is None:
                open_view = open_views.get(view) or self._open_view(state, view)
                if open_view is None:
                    results.append(EntityCells())
                    continue
                snapshot = snapshots[view] = open_view.at(query_time).open_snapshot()
            results.append(find_cells(snapshot, key))
        return results

    def _open_view(self, state: _CatalogState, view: str) -> _OpenView | None:
        entries = state.entries_for(view)
        versions = catalog.published_versions(entries)
        if not versions:
            return None
        open_current, *previous_openers = [
            functools.partial(self._open_version, catalog.get_entry(entries, version))
            for version in versions[:2]
        ]
        open_view = _OpenView(
            open_current(), versions, previous_openers[0] if previous_openers else open_current
        )
        state.serving[view] = open_view
        return open_view

    def _open_version(self, entry: VersionEntry) -> VersionFiles:
        assert entry.tail is not None, "a published version must have a tail"
        txn_factories = [self._open_head(name).begin if name else None for name in entry.heads]
        return VersionFiles(
            entry.version,
            self._open_tail(entry.tail).begin,
            tuple(HeadFile(begin_txn) if begin_txn else None for begin_txn in txn_factories),
            Head(0, None, entry.version.cut),
            lower_layers=tuple(self._open_tail(layer).begin for layer in entry.lower_layers),
        )

    def _open_tail(self, tail: TailFile) -> Any:
        path = self._root / tail.name
        if path.stat().st_size != tail.size:
            raise damaged_data_error(f"tail file {tail.name}")
        return self._get_environment(tail.name, readonly=True, lock=False, map_size=tail.size)

    def _open_head(self, name: str, create: bool = False) -> Any:
        return self._get_environment(
            name, create=create, map_size=self._head_bytes, max_readers=_MAX_READERS
        )

    def _get_environment(self, name: str, *, create: bool = False, **options: Any) -> Any:
        with self._lock:
            if name not in self._environments:
                path = self._root / name
                self._environments[name] = files.open_environment(path, create=create, **options)
            return self._environments[name]

    def _current_state(self) -> _CatalogState:
        state = self._state
        return state if self._catalog.begin().id() == state.number else self._refresh()

    def _refresh(self) -> _CatalogState:
        """Reloads the versions and closes files that are no longer referenced."""
        with self._lock, self._catalog.begin() as txn:
            old_state = self._state
            if txn.id() == old_state.number:
                return old_state
            raw_entries = dict(txn.cursor())
            entries = {
                key: view_entries
                for key in raw_entries
                if (view_entries := _decode_entries(old_state, key, raw_entries[key]))
            }
            open_views = {
                view: open_view
                for view, open_view in list(old_state.serving.items())
                if old_state.raw.get(key := to_lmdb_key(view.encode())) == raw_entries.get(key)
            }
            self._state = _CatalogState(txn.id(), raw_entries, entries, open_views)
            referenced_files = catalog.referenced_files(
                entry for view in entries.values() for entry in view
            )
            for name in self._environments.keys() - referenced_files:
                del self._environments[name]
            return self._state

    def _head(self, version: Version, partition: int) -> Any:
        """Opens a partition's head file, creating it if necessary."""
        while True:
            state = self._current_state()
            name = catalog.get_entry(state.entries_for(version.view), version).heads[partition]
            if name is None:
                return self._create_head(version, partition)
            try:
                return self._open_head(name)
            except FileNotFoundError:
                if self._current_state() is state:
                    raise

    def _create_head(self, version: Version, partition: int) -> Any:
        def with_new_head(entries: Entries) -> Entries:
            if catalog.get_entry(entries, version).heads[partition]:
                return entries
            name = _file_name(version, f"{partition}", "head")
            write_to_head(self._open_head(name, create=True), [], Head(0, None, version.cut))
            sync_folder(self._root)
            return catalog.with_head(entries, version, partition, name)

        self._update_entries(version.view, with_new_head)
        return self._head(version, partition)

    @contextlib.contextmanager
    def _create_tail_file(self, version: Version) -> Iterator[Path]:
        """Yields a new, locked tail file, which is deleted on exit unless it was committed."""
        with self._catalog.begin(write=True) as txn:
            self._delete_orphaned_files(txn)
            path = self._root / _file_name(version, "tail")
            path.touch(0o644, exist_ok=False)
            descriptor = open_locked(path)
        try:
            yield path
        finally:
            os.close(descriptor)
            with contextlib.suppress(lmdb.Error, OSError), self._catalog.begin(write=True) as txn:
                self._delete_orphaned_files(txn)

    def _update_entries(self, view: str, transform: Callable[[Entries], Entries]) -> None:
        """Replaces a view's versions, and removes the files that are no longer used."""
        key = to_lmdb_key(view.encode())
        with self._catalog.begin(write=True) as txn:
            self._delete_orphaned_files(txn)
            raw = txn.get(key)
            old_entries = catalog.decode_entries(raw) if raw else ()
            new_entries = transform(old_entries)
            if new_entries != old_entries:
                txn.put(key, catalog.encode_entries(new_entries))
        with contextlib.suppress(OSError):  # the next write removes what is left
            for name in catalog.referenced_files(old_entries) - catalog.referenced_files(
                new_entries
            ):
                files.remove_with_lock_file(self._root / name)

    def _delete_orphaned_files(self, txn: Any) -> None:
        """Deletes files orphaned by interrupted writes.

        The caller holds the catalog's write transaction, so the only unreferenced files still in
        use are tails being built, which are locked.
        """
        try:
            referenced_files = catalog.referenced_files(
                entry for _, raw in txn.cursor() for entry in catalog.decode_entries(raw)
            )
        except DamagedData:
            return
        names = {name.removesuffix("-lock") for name in os.listdir(self._root)}
        for name in names - referenced_files:
            if name.endswith((".tail", ".head")) and not is_locked(self._root / name):
                files.remove_with_lock_file(self._root / name)


def _decode_entries(old_state: _CatalogState, key: bytes, raw: bytes) -> Entries | None:
    """Decodes a view's entries. Returns None if corrupt, so other views stay readable."""
    if old_state.raw.get(key) == raw:
        return old_state.entries.get(key)
    try:
        return catalog.decode_entries(raw)
    except DamagedData:
        return None


def _describe_tail_file(path: Path) -> TailFile:
    return TailFile(path.name, path.stat().st_size, files.file_checksum(path))


def _file_name(version: Version, *parts: str) -> str:
    label = view_file_prefix(version.view)
    *middle_parts, extension = parts
    return ".".join([label, str(version.number), *middle_parts, secrets.token_hex(6), extension])
