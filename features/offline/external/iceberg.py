"""Reads external Iceberg tables. Columns are resolved by field id, so renames are safe."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from copy import copy
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Any

import pyarrow as pa
from pyiceberg.catalog.noop import NoopCatalog
from pyiceberg.exceptions import NoSuchTableError, ValidationError
from pyiceberg.expressions import AlwaysTrue, BooleanExpression
from pyiceberg.io import load_file_io
from pyiceberg.io.pyarrow import ArrowScan, PyArrowFileIO, schema_to_pyarrow
from pyiceberg.schema import Schema
from pyiceberg.table import FileScanTask, StaticTable, Table
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.snapshots import Operation, Snapshot, ancestors_of
from pyiceberg.types import NestedField

from tondo.features.definitions.external_tables import Iceberg
from tondo.features.definitions.sources import Source
from tondo.features.errors import BadInput, NotFound
from tondo.features.offline.external.driver_errors import describe_cause, wrap_driver_errors
from tondo.features.offline.external.iceberg_deletes import match_deletes, with_deleted_positions
from tondo.features.offline.external.iceberg_files import check_data_file
from tondo.features.offline.external.table import (
    ColumnTypes,
    ExternalSchema,
    ExternalTable,
)
from tondo.features.offline.iceberg.catalogs import (
    open_named_catalog,
    storage_properties,
)
from tondo.features.offline.iceberg.planning import ManifestCache, plan_entries
from tondo.features.offline.iceberg.tables import pushdown_filter
from tondo.features.offline.lake import Condition
from tondo.features.offline.metadata_cache import metadata_cache
from tondo.features.offline.null_counts import NullCounts
from tondo.features.reading.batching import row_ranges
from tondo.features.reading.table_formats import newest_iceberg_metadata_path

_PATH_HINT = "Pass a file that ends in .metadata.json, or the folder of a Hadoop catalog's table."


@dataclass(frozen=True, slots=True)
class _Part:
    """Some files of a snapshot. Workers read them without the catalog, which they may not know."""

    metadata: TableMetadata
    storage: dict[str, str]
    tasks: Sequence[FileScanTask]

    @classmethod
    def of(cls, table: Table, snapshot: int, tasks: Sequence[FileScanTask]) -> _Part:
        history = {"snapshots": [table.snapshot_by_id(snapshot)], "snapshot_log": []}
        storage = {k: v for k, v in table.io.properties.items() if isinstance(v, str)}
        return cls(table.metadata.model_copy(update=history), storage, tasks)

    def table(self) -> Table:
        location = self.metadata.location
        io = load_file_io(self.storage, location)
        return StaticTable((location,), self.metadata, location, io, NoopCatalog("static"))


class IcebergEvents(ExternalTable):
    """An Iceberg table, loaded from a catalog or a metadata file."""

    def __init__(self, source: Source, location: Iceberg) -> None:
        super().__init__(source)
        self._place = location
        self._part: _Part | None = None  # set for a reader of only some files

    def schema(self) -> pa.Schema:
        """Returns the table's current schema."""
        return schema_to_pyarrow(self._table().schema(), include_field_ids=False)

    def latest(self) -> int:
        """Returns the current snapshot id, or 0 if the table is empty."""
        snapshot = self._table().current_snapshot()
        return 0 if snapshot is None else snapshot.snapshot_id

    def as_of(self, moment: int) -> int:
        """Returns the id of the snapshot that was current at the given time, or 0 if none.

        Raises NotFound if that snapshot may have expired.
        """
        table, timestamp_ms = self._table(), moment // 1_000
        snapshot = table.snapshot_as_of_timestamp(timestamp_ms)
        later_snapshot_ids = [
            entry.snapshot_id for entry in table.history() if entry.timestamp_ms > timestamp_ms
        ]
        if later_snapshot_ids and _has_expired_between(
            table, snapshot, table.snapshot_by_id(later_snapshot_ids[0])
        ):
            raise NotFound(
                f"Iceberg table {self.address} no longer has a snapshot for the requested time",
                "The snapshots have expired. Specify a later timestamp.",
            )
        return 0 if snapshot is None else snapshot.snapshot_id

    def rows(
        self, snapshot: int, types: ColumnTypes, where: Sequence[Condition]
    ) -> Iterator[pa.Table]:
        """Yields a snapshot's rows, pruning files by partition and statistics."""
        if snapshot == 0:
            return
        table = self._table()
        fields, external_schema = self._match_fields(table, snapshot)
        projection = Schema(*(fields[name] for name in external_schema.required_columns(types)))
        row_filter = _build_row_filter(table.schema(), fields, external_schema.bounds(where))
        with wrap_driver_errors(self.address, Exception):
            scan = ArrowScan(table.metadata, table.io, projection, row_filter)
            tasks = (
                self._part.tasks if self._part else self._plan_files(table, snapshot, row_filter)
            )
            for task, positions in with_deleted_positions(table.io, tasks):
                check_data_file(table, task.file, projection)
                # The public method reads all files up front, or their deletes again for each one.
                deletes = {task.file.file_path: positions} if positions else {}
                for batch in scan._record_batches_from_scan_tasks_and_deletes([task], deletes):
                    yield external_schema.cast(batch, types, self._remarks)

    def split(
        self, snapshot: int, where: Sequence[Condition], max_rows: int
    ) -> list[tuple[ExternalTable, int]]:
        """Divides a snapshot's matching data files among readers."""
        table = self._table()
        tasks = self._matching_files(table, snapshot, where)
        counts = [task.file.record_count for task in tasks]
        parts = (slice(each.start, each.stop) for each in row_ranges(counts, max_rows) if tasks)
        return [(self._reader(table, snapshot, tasks[part]), sum(counts[part])) for part in parts]

    def _identify(self, snapshot: int) -> tuple[Any, str]:
        fields, schema = self._match_fields(self._table(), snapshot)
        declared = (fields[name] for name in schema.required_columns(sorted(schema.names)))
        return [(field.field_id, str(field.field_type)) for field in declared], str(snapshot)

    def _compactions(self, old: int, new: int, contents: str) -> list[tuple[int, int]]:
        table, compactions = self._table(), []
        for snapshot in ancestors_of(table.snapshot_by_id(new), table.metadata):
            parent, summary = snapshot.parent_snapshot_id, snapshot.summary
            if parent and summary is not None and summary.operation == Operation.REPLACE:
                compactions.append((parent, snapshot.snapshot_id))
            if parent == old:
                return compactions[::-1]
        return []  # after a rollback or a gap in the history, the two ends are compared directly

    def _changed_files(
        self, old: int, new: int, where: Sequence[Condition]
    ) -> tuple[ExternalTable | None, ExternalTable | None]:
        table = self._table()
        # With other delete files, a data file has other rows. It may also be listed twice.
        files: dict[int, dict[Any, list[FileScanTask]]] = {old: {}, new: {}}
        for snapshot, tasks_by_key in files.items():
            for task in self._matching_files(table, snapshot, where):
                key = task.file.file_path, frozenset(each.file_path for each in task.delete_files)
                tasks_by_key.setdefault(key, []).append(task)

        def only_in(snapshot: int, other: int) -> ExternalTable | None:
            tasks = [
                task
                for key, copies in files[snapshot].items()
                for task in copies[len(files[other].get(key, ())) :]
            ]
            return self._reader(table, snapshot, tasks) if tasks else None

        return only_in(old, new), only_in(new, old)

    def _reader(self, table: Table, snapshot: int, tasks: Sequence[FileScanTask]) -> ExternalTable:
        reader = copy(self)
        reader._part = _Part.of(table, snapshot, tasks)
        return reader

    def _matching_files(
        self, table: Table, snapshot: int, where: Sequence[Condition]
    ) -> list[FileScanTask]:
        if snapshot == 0:
            return []
        fields, external_schema = self._match_fields(table, snapshot)
        row_filter = _build_row_filter(table.schema(), fields, external_schema.bounds(where))
        return self._plan_files(table, snapshot, row_filter)

    def _null_counts(
        self, snapshot: int, columns: Sequence[str], others: Sequence[str] = ()
    ) -> NullCounts:
        """Counts the nulls in the given columns, using file statistics if they are exact."""
        if snapshot == 0:
            return NullCounts()
        table = self._table()
        fields, external_schema = self._match_fields(table, snapshot)
        tasks = self._plan_files(table, snapshot, AlwaysTrue())
        if not external_schema.preserves_nulls(columns) or any(task.delete_files for task in tasks):
            return super()._null_counts(snapshot, columns)
        counts = NullCounts(sum(task.file.record_count for task in tasks))
        for name in columns:
            field_id = fields[external_schema.names[name]].field_id
            file_null_counts = [(task.file.null_value_counts or {}).get(field_id) for task in tasks]
            if None in file_null_counts:
                return super()._null_counts(snapshot, columns)
            counts.nulls[name] = sum(filter(None, file_null_counts))
        return counts

    def _match_fields(
        self, table: Table, snapshot: int
    ) -> tuple[dict[str, NestedField], ExternalSchema]:
        fields = {field.name: field for field in _readable_fields(table, snapshot)}
        schema = schema_to_pyarrow(Schema(*fields.values()), include_field_ids=False)
        return fields, ExternalSchema.from_source(self.source, schema)

    def _plan_files(
        self, table: Table, snapshot: int, row_filter: BooleanExpression
    ) -> list[FileScanTask]:
        with wrap_driver_errors(self.address, Exception):
            if table.catalog.supports_server_side_planning():
                tasks = table.scan(row_filter=row_filter, snapshot_id=snapshot).plan_files()
                return [FileScanTask(task.file, task.delete_files) for task in tasks]
            cache = metadata_cache().setdefault(ManifestCache, ManifestCache())
            return match_deletes(table.io, plan_entries(table, snapshot, row_filter, cache))

    def _table(self) -> Table:
        location = self._place
        with wrap_driver_errors(self.address, Exception):
            try:
                if self._part:
                    return self._part.table()
                if location.is_file:
                    return _load_from_path(str(location.table))
                return open_named_catalog(location.catalog).load_table(location.table)
            except NoSuchTableError, FileNotFoundError:
                hint = _PATH_HINT if location.is_file else "Check its namespace, name and catalog."
                raise NotFound(f"Iceberg table {location} not found", hint) from None
            except (ValidationError, ValueError) as error:
                if "Unsupported field type" not in str(error):
                    raise
                raise BadInput(
                    f"PyIceberg cannot read the schemas of {location}: {describe_cause(error)}",
                    "Copy the other columns into a new table. Dropping that column does not help, "
                    "because the table keeps its earlier schemas.",
                ) from None


def _load_from_path(path: str) -> Table:
    """Loads a table from a metadata file, or from its folder in a Hadoop catalog."""
    properties = storage_properties()
    if not path.endswith(".metadata.json"):
        io = PyArrowFileIO(properties)
        scheme, bucket, root = io.parse_location(path)
        newest = newest_iceberg_metadata_path(io.fs_by_scheme(scheme, bucket), PurePosixPath(root))
        # A Hadoop catalog commits by creating this file. PyIceberg trusts version-hint.text, which
        # may be outdated or missing. With other catalogs, the newest file may be uncommitted.
        if newest and newest.startswith("metadata/v"):
            path = f"{path}/{newest}"
    return StaticTable.from_metadata(path, properties)


def _has_expired_between(
    table: Table, earlier_snapshot: Snapshot | None, later_snapshot: Snapshot | None
) -> bool:
    """Checks whether any snapshot expired between two consecutive history entries."""
    if later_snapshot is None:
        return True
    if later_snapshot.parent_snapshot_id is not None:
        return table.snapshot_by_id(later_snapshot.parent_snapshot_id) is None
    # PyIceberg clears the link to a parent that it expires, so only the numbering shows the gap.
    previous_sequence_number = earlier_snapshot.sequence_number if earlier_snapshot else 0
    return (later_snapshot.sequence_number or 0) > (previous_sequence_number or 0) + 1


def _readable_fields(table: Table, snapshot: int) -> list[NestedField]:
    """Returns a snapshot's readable fields, under both their current and former names."""
    iceberg_snapshot = table.snapshot_by_id(snapshot)
    if snapshot and iceberg_snapshot is None:
        message = f"snapshot {snapshot} of Iceberg table {table.name()[-1]} is no longer available"
        raise NotFound(message, "The snapshot has expired. Use a newer snapshot.")
    current_schema = table.schema()
    snapshot_schema = (
        current_schema
        if iceberg_snapshot is None
        else table.schemas().get(iceberg_snapshot.schema_id, current_schema)
    )
    return list(
        {field.name: field for field in (*snapshot_schema.fields, *current_schema.fields)}.values()
    )


def _build_row_filter(
    schema: Schema, fields: Mapping[str, NestedField], where: Sequence[Condition]
) -> BooleanExpression:
    """Builds a row filter using current column names, skipping dropped columns."""
    names = {
        condition.column: schema.find_column_name(fields[condition.column].field_id)
        for condition in where
    }
    return pushdown_filter(
        [
            Condition(name, condition.operator, _to_iceberg_literal(condition.value))
            for condition in where
            if (name := names[condition.column]) is not None
        ]
    )


def _to_iceberg_literal(value: Any) -> Any:
    """Formats times and dates as strings, which Iceberg casts to the column type."""
    return value if isinstance(value, int | str) else value.isoformat()
