"""Publishes the lake's tables to an external catalog, so that other tools can find them.

The lake's own catalog is the source of truth, so commits do not wait for another server and an
erasure reaches every snapshot. The external catalog is kept in sync by ordinary metadata updates
that refer to the same data files.
"""

from __future__ import annotations

import uuid
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager, suppress

from pyiceberg.catalog import Catalog
from pyiceberg.exceptions import CommitFailedException, NoSuchTableError
from pyiceberg.io import FileIO
from pyiceberg.serializers import ToOutputFile
from pyiceberg.table import Table
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.refs import MAIN_BRANCH
from pyiceberg.table.snapshots import Operation, Snapshot, Summary
from pyiceberg.table.update import (
    AddSchemaUpdate,
    AddSnapshotUpdate,
    AssertRefSnapshotId,
    AssertTableUUID,
    RemovePropertiesUpdate,
    RemoveSnapshotRefUpdate,
    RemoveSnapshotsUpdate,
    SetCurrentSchemaUpdate,
    SetLocationUpdate,
    SetPropertiesUpdate,
    SetSnapshotRefUpdate,
    TableUpdate,
)

from tondo.features.errors import Conflict, FeatureError, Unavailable
from tondo.features.offline.iceberg.catalogs import CATALOG_HINT, open_named_catalog
from tondo.features.offline.iceberg.copies import ManifestCopies
from tondo.features.offline.iceberg.files import remove_files
from tondo.features.offline.iceberg.metadata import EXPIRED_SNAPSHOTS_KEY, snapshot_summary
from tondo.features.offline.iceberg.metadata_store import MetadataStore
from tondo.features.offline.iceberg.rewriting import COMPACT_COMMIT_KIND
from tondo.features.offline.lake import COMMIT_KIND_KEY

_PUBLISHED_PROPERTIES = {
    # Tools that expire snapshots or remove files refuse such a table.
    "gc.enabled": "false",
    "write.metadata.delete-after-commit.enabled": "true",
    "write.metadata.previous-versions-max": "1",
}
MAX_SNAPSHOTS = 100
"""The number of recent snapshots to publish, in addition to all tagged ones."""
_MAX_FAILURES = 3
"""The catalog is considered down after this many consecutive failures."""


class CatalogPublisher:
    """Republishes each table when it changes.

    ``catalog`` is a catalog name from the PyIceberg configuration. ``prefix`` is prepended to the
    published table names.
    """

    def __init__(self, metadata_store: MetadataStore, catalog: str, prefix: str) -> None:
        self._metadata_store = metadata_store
        self._catalog = catalog
        self._prefix = prefix
        self._published_locations: dict[str, str] = {}
        self.problems: dict[str, FeatureError] = {}

    def name(self, table: str) -> str:
        """Returns a table's name in the external catalog."""
        return f"{self._prefix}{table}"

    def run(self) -> list[str]:
        """Publishes the tables that changed since the last run and returns their names.

        Failures are recorded in ``problems``, keyed by table name.
        """
        locations = self._metadata_store.metadata_locations()
        self.problems = {name: e for name, e in self.problems.items() if name in locations}
        changed_tables = [
            name for name, path in locations.items() if self._published_locations.get(name) != path
        ]
        if not changed_tables:
            return []
        try:
            with _translate_errors(f"catalog {self._catalog} is not responding"):
                catalog = open_named_catalog(self._catalog)
        except FeatureError as error:
            self.problems |= dict.fromkeys(changed_tables, error)
            return []
        updated_tables, consecutive_failures = list[str](), 0
        # Tables that failed before come last, so that they cannot keep others waiting.
        for name in sorted(changed_tables, key=lambda table: (table in self.problems, table)):
            try:
                if self._publish(name, catalog):
                    updated_tables.append(name)
                self._published_locations[name] = locations[name]
                self.problems.pop(name, None)
                consecutive_failures = 0
            except FeatureError as error:
                self.problems[name] = error
                consecutive_failures = (
                    consecutive_failures + 1 if isinstance(error, Unavailable) else 0
                )
                if consecutive_failures == _MAX_FAILURES:
                    break
        return updated_tables

    def _publish(self, name: str, catalog: Catalog) -> bool:
        public_name = self.name(name)
        with _translate_errors(f"cannot publish {public_name} to catalog {self._catalog}"):
            # Another process publishes it too, or has removed a file meanwhile.
            with suppress(CommitFailedException, FileNotFoundError):
                return publish_table(self._metadata_store.load(name), catalog, public_name)
            return publish_table(self._metadata_store.load(name), catalog, public_name)


@contextmanager
def _translate_errors(context: str) -> Iterator[None]:
    """Converts catalog-specific exceptions to Unavailable."""
    try:
        yield
    except FeatureError:
        raise
    except Exception as error:
        reason = str(error).partition("\n")[0] or type(error).__name__
        raise Unavailable(f"{context}: {reason}", CATALOG_HINT) from error


def publish_table(table: Table, catalog: Catalog, name: str) -> bool:
    """Syncs a lake table to a catalog and returns whether anything changed.

    Raises Conflict if the name is taken by an unrelated table.
    """
    copies = ManifestCopies(table.io, table.location())
    new_metadata = _public_metadata(table.metadata, copies)
    try:
        published_table = catalog.load_table(name)
    except NoSuchTableError:
        copies.write(
            _filter_by_id(
                table.metadata.snapshots,
                {snapshot.snapshot_id for snapshot in new_metadata.snapshots},
            )
        )
        _register_table(new_metadata, table.io, catalog, name)
        return True
    if published_table.metadata.table_uuid != new_metadata.table_uuid:
        message = f"the catalog already has another table named {name}"
        raise Conflict(message, "Drop or rename that table, or change lake.catalog_prefix.")
    changes = tuple(metadata_updates(published_table.metadata, new_metadata))
    if changes:
        manifest_lists = {snapshot.manifest_list for snapshot in published_table.snapshots()}
        added_snapshots = (
            change.snapshot for change in changes if isinstance(change, AddSnapshotUpdate)
        )
        added_ids = {
            snapshot.snapshot_id
            for snapshot in added_snapshots
            if snapshot.manifest_list not in manifest_lists
        }
        current_snapshot = published_table.current_snapshot()
        copies.write(_filter_by_id(table.metadata.snapshots, added_ids), current_snapshot)
        current_id = current_snapshot.snapshot_id if current_snapshot else None
        requirement = AssertRefSnapshotId(ref=MAIN_BRANCH, snapshot_id=current_id)
        catalog.commit_table(
            published_table, (AssertTableUUID(uuid=new_metadata.table_uuid), requirement), changes
        )
    return bool(changes)


def _filter_by_id(snapshots: Iterable[Snapshot], ids: Collection[int]) -> list[Snapshot]:
    return [snapshot for snapshot in snapshots if snapshot.snapshot_id in ids]


def _public_metadata(metadata: TableMetadata, copies: ManifestCopies) -> TableMetadata:
    """Builds trimmed metadata for external tools, which parse it on every query."""
    properties = {
        name: value for name, value in metadata.properties.items() if name != EXPIRED_SNAPSHOTS_KEY
    }
    tagged_ids = {ref.snapshot_id for ref in metadata.refs.values()}
    older_snapshots = (
        snapshot
        for snapshot in metadata.snapshots[:-MAX_SNAPSHOTS]
        if snapshot.snapshot_id in tagged_ids
    )
    recent_snapshots = metadata.snapshots[-MAX_SNAPSHOTS:]
    snapshots = [
        _mark_compaction(copies.snapshot(snapshot))
        for snapshot in (*older_snapshots, *recent_snapshots)
    ]
    ids = {snapshot.snapshot_id for snapshot in snapshots}
    return metadata.model_copy(
        update={
            "location": copies.location,
            "properties": properties | _PUBLISHED_PROPERTIES,
            "snapshots": snapshots,
            "snapshot_log": [
                snapshot for snapshot in metadata.snapshot_log if snapshot.snapshot_id in ids
            ],
            "metadata_log": [],
        }
    )


def _mark_compaction(snapshot: Snapshot) -> Snapshot:
    """Marks a compaction as a REPLACE operation, so that incremental readers skip it."""
    summary = snapshot_summary(snapshot)
    if summary.get(COMMIT_KIND_KEY) != COMPACT_COMMIT_KIND:
        return snapshot
    return snapshot.model_copy(update={"summary": Summary(Operation.REPLACE, **summary)})


def _register_table(metadata: TableMetadata, io: FileIO, catalog: Catalog, name: str) -> None:
    """Registers existing metadata, since creating the table would reassign field ids."""
    location = f"{metadata.location}/metadata/00000-{uuid.uuid4()}.metadata.json"
    ToOutputFile.table_metadata(metadata, io.new_output(location))
    try:
        catalog.create_namespace_if_not_exists(name.rpartition(".")[0])
        catalog.register_table(name, location)
    except Exception:
        with suppress(Exception):  # an unresponsive catalog may still have registered it
            if not catalog.table_exists(name):
                remove_files([location])
        raise


def metadata_updates(old: TableMetadata, new: TableMetadata) -> Iterator[TableUpdate]:
    """Yields the schema, snapshot and property updates that turn ``old`` into ``new``."""
    if old.location != new.location:
        yield SetLocationUpdate(location=new.location)
    old_schema_ids = {schema.schema_id for schema in old.schemas}
    yield from (AddSchemaUpdate(schema=s) for s in new.schemas if s.schema_id not in old_schema_ids)
    if old.current_schema_id != new.current_schema_id:
        yield SetCurrentSchemaUpdate(schema_id=new.current_schema_id)
    yield from _snapshot_updates(old, new)
    removed_keys = list(old.properties.keys() - new.properties.keys())
    if removed_keys:
        yield RemovePropertiesUpdate(removals=removed_keys)
    changed_properties = dict(new.properties.items() - old.properties.items())
    if changed_properties:
        yield SetPropertiesUpdate(updates=changed_properties)


def _snapshot_updates(old: TableMetadata, new: TableMetadata) -> Iterator[TableUpdate]:
    """Yields snapshot updates. After an erasure, snapshots have the same ids but new files.

    The last snapshot added sets the table's last sequence number, and other tools reject a table
    that has a snapshot with a higher one. The newest snapshot is therefore added, or re-added,
    last.
    """
    comparison_keys = {
        snapshot.snapshot_id: _comparison_key(snapshot) for snapshot in new.snapshots
    }
    retained_ids = {
        snapshot.snapshot_id
        for snapshot in old.snapshots
        if comparison_keys.get(snapshot.snapshot_id) == _comparison_key(snapshot)
    }
    newest_snapshot = max(new.snapshots, key=_sequence_number, default=None)
    if newest_snapshot and (
        comparison_keys.keys() - retained_ids
        or old.last_sequence_number < _sequence_number(newest_snapshot)
    ):
        retained_ids.discard(newest_snapshot.snapshot_id)
    removed_ids = [
        snapshot.snapshot_id
        for snapshot in old.snapshots
        if snapshot.snapshot_id not in retained_ids
    ]
    if removed_ids:
        yield RemoveSnapshotsUpdate(snapshot_ids=removed_ids)
    last_sequence = old.last_sequence_number
    for snapshot in sorted(new.snapshots, key=_sequence_number):
        if snapshot.snapshot_id not in retained_ids:
            # Only a snapshot without a parent may be older than the last one.
            parent_id = (
                snapshot.parent_snapshot_id if snapshot.sequence_number > last_sequence else None
            )
            yield AddSnapshotUpdate(
                snapshot=snapshot.model_copy(update={"parent_snapshot_id": parent_id})
            )
            last_sequence = snapshot.sequence_number
    refs = {name: ref for name, ref in old.refs.items() if ref.snapshot_id in retained_ids}
    yield from (RemoveSnapshotRefUpdate(ref_name=name) for name in refs.keys() - new.refs.keys())
    for name, ref in new.refs.items():
        if refs.get(name) != ref:
            yield SetSnapshotRefUpdate(ref_name=name, **ref.model_dump(by_alias=True))


def _comparison_key(snapshot: Snapshot) -> tuple[str, Operation | None]:
    """Returns a snapshot's manifest list and operation, for change detection.

    The operation is included because older Tondo versions labeled compactions differently.
    """
    return snapshot.manifest_list, snapshot.summary.operation if snapshot.summary else None


def _sequence_number(snapshot: Snapshot) -> int:
    return int(snapshot.sequence_number or 0)
