"""Caches table metadata and commits it with compare-and-set.

The catalog stores the location of each table's metadata file. A commit writes a new file and
updates that location, unless another process committed first. This bypasses PyIceberg, which reads
and copies all metadata several times per commit.
"""

from __future__ import annotations

import time
import uuid
from collections.abc import Callable
from contextlib import suppress

from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.exceptions import CommitFailedException, NoSuchTableError
from pyiceberg.io import FileIO
from pyiceberg.table import Table, Transaction
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.snapshots import MetadataLogEntry, Snapshot
from pyiceberg.table.update import (
    TableRequirement,
    TableUpdate,
    _apply_table_update,
    _TableMetadataUpdateContext,
)
from sqlalchemy import text

from tondo.features.offline.iceberg.files import LakeIO, remove_files
from tondo.features.offline.iceberg.metadata import EMPTY_LISTS, StoredMetadata

MAX_PREVIOUS_VERSIONS = 20
"""The number of old metadata files to retain, because readers may still use them."""
_MAX_CACHED_TABLES = 64

# Every read of a table runs one of these. Building them with the ORM takes longer than the query.
_ROW = "catalog_name = :catalog AND table_namespace = :namespace AND table_name = :name"
_SELECT_LOCATION = text(f"SELECT metadata_location FROM iceberg_tables WHERE {_ROW}")
_SELECT_ALL = text(
    "SELECT table_namespace, table_name, metadata_location FROM iceberg_tables "
    "WHERE catalog_name = :catalog"
)
_SWAP_LOCATION = text(
    "UPDATE iceberg_tables SET metadata_location = :new, previous_metadata_location = :old "
    f"WHERE {_ROW} AND metadata_location = :old"
)

_metadata_cache: dict[str, tuple[str, StoredMetadata]] = {}
"""The most recently used metadata file and its content, by metadata folder."""


class MetadataStore:
    """Loads and commits the metadata of a catalog's tables."""

    def __init__(
        self, catalog: SqlCatalog, check_writable: Callable[[], None] = lambda: None
    ) -> None:
        self._catalog, self._check_writable = catalog, check_writable
        self._io: FileIO = LakeIO()

    def load(self, name: str) -> Table:
        """Loads a table. Raises NoSuchTableError if it does not exist."""
        location = self.location(name)
        return self._table(tuple(name.split(".")), location, self._read_cached(location))

    def exists(self, name: str) -> bool:
        """Whether the catalog has a table. Unlike PyIceberg, this does not read its metadata."""
        try:
            return bool(self.location(name))
        except NoSuchTableError:
            return False

    def location(self, name: str) -> str:
        """Returns a table's current metadata location. Raises NoSuchTableError."""
        key = self._row_key(tuple(name.split(".")))
        with self._catalog.engine.connect() as connection:
            location = connection.execute(_SELECT_LOCATION, key).scalar()
        if location is None:
            raise NoSuchTableError(f"Table does not exist: {name}")
        return str(location)

    def content(self, location: str) -> bytes:
        """Reads a metadata file as bytes."""
        with self._io.new_input(location).open() as file:
            return bytes(file.read())

    def metadata_locations(self) -> dict[str, str]:
        """Returns each table's metadata location, which changes with every commit."""
        with self._catalog.engine.connect() as connection:
            rows = connection.execute(_SELECT_ALL, {"catalog": self._catalog.name})
            return {f"{namespace}.{name}": location for namespace, name, location in rows}

    def commit(
        self,
        table: Table,
        new_metadata: TableMetadata,
        before_commit: Callable[[str], None] = lambda _: None,
    ) -> None:
        """Commits new table metadata, retaining recent versions for concurrent readers."""
        updated_ms = table.metadata.last_updated_ms
        previous_entry = MetadataLogEntry(
            metadata_file=table.metadata_location, timestamp_ms=updated_ms
        )
        log = [*new_metadata.metadata_log, previous_entry]
        self.replace(
            table,
            new_metadata.model_copy(update={"metadata_log": log[-MAX_PREVIOUS_VERSIONS:]}),
            before_commit,
        )
        with suppress(OSError):  # a later sweep removes them
            remove_files(entry.metadata_file for entry in log[:-MAX_PREVIOUS_VERSIONS])

    def replace(
        self, table: Table, new: TableMetadata, ready: Callable[[str], None] = lambda _: None
    ) -> Table:
        """Writes new metadata and points the catalog to it.

        ``ready`` is called with the new file's location just before the catalog is updated. Raises
        CommitFailedException if another process has changed the table since it was loaded.
        """
        self._check_writable()
        version = int(table.metadata_location.rpartition("/")[2].partition("-")[0]) + 1
        location = f"{table.location()}/metadata/{version:05d}-{uuid.uuid4()}.metadata.json"
        now = max(table.metadata.last_updated_ms, time.time_ns() // 1_000_000)
        updated_metadata = _with_own_schemas(new).model_copy(update={"last_updated_ms": now})
        stored_metadata = StoredMetadata.from_metadata(
            updated_metadata, self.read_metadata(table).lists
        )
        with self._io.new_output(location).create(overwrite=True) as file:
            for part in stored_metadata.content():
                file.write(part)
        ready(location)
        if not self._swap_location(table, location):
            remove_files([location])
            raise CommitFailedException(f"{table.name()} was updated by another process")
        _cache_metadata(location, stored_metadata)
        return self._table(table.name(), location, stored_metadata)

    def read_metadata(self, table: Table) -> StoredMetadata:
        """Returns a table's parsed metadata file."""
        return self._read_cached(table.metadata_location)

    def _swap_location(self, table: Table, location: str) -> bool:
        values = self._row_key(table.name()) | {"old": table.metadata_location, "new": location}
        with self._catalog.engine.begin() as connection:
            return bool(connection.execute(_SWAP_LOCATION, values).rowcount)

    def _row_key(self, identifier: tuple[str, ...]) -> dict[str, str]:
        namespace = ".".join(identifier[:-1])
        return {"catalog": self._catalog.name, "namespace": namespace, "name": identifier[-1]}

    def _read_cached(self, location: str) -> StoredMetadata:
        """Reads a metadata file. Files are immutable, so the latest one is cached."""
        cache_entry = _metadata_cache.get(_parent_folder(location))
        if cache_entry and cache_entry[0] == location:
            return cache_entry[1]
        stored_metadata = StoredMetadata.parse(
            self.content(location), cache_entry[1].lists if cache_entry else EMPTY_LISTS
        )
        _cache_metadata(location, stored_metadata)
        return stored_metadata

    def _table(
        self, identifier: tuple[str, ...], location: str, stored_metadata: StoredMetadata
    ) -> Table:
        metadata = _with_own_schemas(stored_metadata.metadata)
        return Table(identifier, metadata, location, self._io, self._catalog)


class MetadataTransaction(Transaction):  # type: ignore[misc]
    """Collects metadata updates for ``MetadataStore.commit``.

    PyIceberg searches all snapshots several times for each update, so it is given only the latest.
    """

    def __init__(self, table: Table) -> None:
        super().__init__(table)
        self._latest = list(filter(None, [get_current_snapshot(table.metadata)]))
        self._pending_metadata = table.metadata.model_copy(
            update={"snapshots": self._latest, "snapshot_log": []}
        )

    @property
    def table_metadata(self) -> TableMetadata:
        """The table metadata with pending updates applied, excluding older snapshots."""
        return self._pending_metadata

    def result(self) -> TableMetadata:
        """Returns the updated metadata, including older snapshots."""
        old_metadata, new_metadata = self._table.metadata, self._pending_metadata
        snapshots = [*old_metadata.snapshots, *new_metadata.snapshots[len(self._latest) :]]
        log = [*old_metadata.snapshot_log, *new_metadata.snapshot_log]
        return new_metadata.model_copy(update={"snapshots": snapshots, "snapshot_log": log})

    def _stage(
        self, updates: tuple[TableUpdate, ...], requirements: tuple[TableRequirement, ...] = ()
    ) -> Transaction:
        # No other change can come between, so the requirements are always met.
        context = _TableMetadataUpdateContext()
        for table_update in updates:
            self._pending_metadata = _apply_table_update(
                table_update, self._pending_metadata, context
            )
        return self


def get_current_snapshot(metadata: TableMetadata) -> Snapshot | None:
    """Returns the current snapshot, or None if the table has no snapshots."""
    current_id = metadata.current_snapshot_id
    return next((s for s in reversed(metadata.snapshots) if s.snapshot_id == current_id), None)


def _with_own_schemas(metadata: TableMetadata) -> TableMetadata:
    """Copies the parts that threads cannot share.

    PyIceberg adds indexes to them on first use, which breaks a thread that is serializing them.
    """
    parts = {"schemas": metadata.schemas, "partition_specs": metadata.partition_specs}
    copies = {name: [each.model_copy() for each in items] for name, items in parts.items()}
    return metadata.model_copy(update=copies)


def _cache_metadata(location: str, stored_metadata: StoredMetadata) -> None:
    _metadata_cache.pop(_parent_folder(location), None)
    _metadata_cache[_parent_folder(location)] = location, stored_metadata
    while len(_metadata_cache) > _MAX_CACHED_TABLES:
        with suppress(KeyError, RuntimeError):  # another thread does the same
            del _metadata_cache[next(iter(_metadata_cache))]


def _parent_folder(location: str) -> str:
    return location.rpartition("/")[0]
