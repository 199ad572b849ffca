"""A lake of Apache Iceberg tables, on disk or in object storage.

The catalog is stored in SQLite or PostgreSQL, and each table has its own folder. Iceberg records
absolute paths, so the paths of a moved or copied lake are rewritten when it is opened.

Concurrent appends are safe because commits use compare-and-set with retries. One writer per table
is still recommended, since each conflict repeats the commit.
"""

from __future__ import annotations

import itertools
import random
import time
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pyarrow as pa
from pyiceberg.catalog.sql import IcebergNamespaceProperties, IcebergTables
from pyiceberg.exceptions import CommitFailedException, NoSuchTableError, TableAlreadyExistsError
from pyiceberg.io.pyarrow import ArrowScan, _dataframe_to_data_files
from pyiceberg.manifest import DataFile
from pyiceberg.table import FileScanTask, Table
from sqlalchemy import delete, insert, select
from sqlalchemy.exc import IntegrityError

from tondo.features.offline.iceberg.damage import check_readable
from tondo.features.offline.iceberg.documents import read_document, write_document
from tondo.features.offline.iceberg.erasure import RowEraser
from tondo.features.offline.iceberg.files import (
    files_written_by,
    remove_files,
    translate_storage_errors,
)
from tondo.features.offline.iceberg.footprints import read_footprint
from tondo.features.offline.iceberg.locks import DatabaseLocks, FileLocks, TableLocks
from tondo.features.offline.iceberg.metadata import snapshot_summary
from tondo.features.offline.iceberg.metadata_store import (
    MAX_PREVIOUS_VERSIONS,
    MetadataStore,
    MetadataTransaction,
    get_current_snapshot,
)
from tondo.features.offline.iceberg.pending import PendingFiles, count_nulls
from tondo.features.offline.iceberg.planning import ManifestCache, plan_data_files
from tondo.features.offline.iceberg.publishing import CatalogPublisher
from tondo.features.offline.iceberg.relocation import relocate
from tondo.features.offline.iceberg.rewriting import FileSwap, compact_table, replace_rows
from tondo.features.offline.iceberg.small_files import can_read_directly, read_directly
from tondo.features.offline.iceberg.snapshots import expire_snapshots
from tondo.features.offline.iceberg.sql_catalog import open_catalog
from tondo.features.offline.iceberg.staging import LakeFile, StagedFiles
from tondo.features.offline.iceberg.tables import (
    iceberg_schema,
    normalize_spec,
    partition_spec,
    pushdown_filter,
    sort_order,
    split_by_bucket,
    to_table_spec,
)
from tondo.features.offline.lake import (
    ArrowRows,
    CommitCheck,
    Condition,
    EraseResult,
    RowMatcher,
    SnapshotHistory,
    StepCallback,
    TableInfo,
    TableSpec,
    check_digest_is_new,
    check_operators,
    filter_rows,
    next_summary,
    snapshot_not_found_error,
    table_not_found_error,
)
from tondo.features.offline.metadata_cache import metadata_cache
from tondo.features.offline.null_counts import NullCounts
from tondo.features.offline.tables.footprint import Footprint
from tondo.features.offline.tables.lake_location import LakeLocation
from tondo.features.offline.tables.maintenance import (
    CleanupResult,
    ColumnSpan,
    CompactionResult,
    ReplaceResult,
    RetentionPlan,
)
from tondo.features.system.clock import Clock, SystemClock
from tondo.features.system.lake_files import is_local, resolve_file_system
from tondo.features.system.storage import copy_recursive

if TYPE_CHECKING:
    from tondo.features.offline.tables.data_files import FileLayout, WrittenFile

COMMIT_TIMEOUT_S = 60.0
"""The time limit, in seconds, for retrying a commit after conflicts."""

_TABLE_PROPERTIES = {
    "commit.manifest-merge.enabled": "true",
    "commit.manifest.min-count-to-merge": "50",
    "write.metadata.delete-after-commit.enabled": "true",
    "write.metadata.previous-versions-max": str(MAX_PREVIOUS_VERSIONS),
}


class IcebergLake:
    """A lake backed by Iceberg tables, safe for use by multiple processes.

    ``root`` is a folder, or the locations of the tables and catalog. If the lake was moved or
    copied, ``on_moved`` is called with its previous location.
    """

    def __init__(
        self,
        root: str | Path | LakeLocation,
        clock: Clock | None = None,
        on_moved: Callable[[str], None] = lambda old_location: None,
    ) -> None:
        self.place = LakeLocation.coerce(root)
        self.clock = clock or SystemClock()
        self.keyring = self.place.keyring
        self._manifests: ManifestCache | None = None
        with translate_storage_errors(f"the lake at {self.place.tables}"):
            self.place.folder.mkdir(parents=True, exist_ok=True)
            self._catalog = open_catalog(self.place)
            self._metadata_store = MetadataStore(self._catalog, self.place.check_writable)
            database = self.place.database
            self._locks: TableLocks = (
                DatabaseLocks(database) if database else FileLocks(self.place.folder / "locks")
            )
            relocate(self.place, self._catalog.engine, self._locks, on_moved)

    def __reduce__(self) -> tuple[Any, ...]:
        return IcebergLake, (self.place, self.clock)

    @property
    def root(self) -> Path:
        """The lake's local folder."""
        return self.place.folder

    def with_manifest_cache(self) -> IcebergLake:
        """Returns this lake with a cache for one job's repeated scans. The cache has no limit."""
        lake = object.__new__(type(self))  # copy.copy would reconnect, because of __reduce__
        vars(lake).update(vars(self), _manifests=_shared_manifests())
        return lake

    def create(self, table: TableSpec) -> None:
        """Creates a table, or adds missing columns; raises Conflict if a type differs."""
        with translate_storage_errors(table.name):
            if not self._metadata_store.exists(table.name):
                self.place.check_writable()
                namespace = table.name.rpartition(".")[0]
                with suppress(IntegrityError):  # another process was creating it
                    self._catalog.create_namespace_if_not_exists(namespace)
                schema = iceberg_schema(table)
                with suppress(TableAlreadyExistsError):  # another process was creating it
                    self._catalog.create_table(
                        table.name,
                        schema,
                        partition_spec=partition_spec(table, schema),
                        sort_order=sort_order(table, schema),
                        properties=_TABLE_PROPERTIES,
                    )
            while self._add_missing_columns(table):
                pass

    def drop_columns(self, name: str, columns: Sequence[str]) -> None:
        """Removes columns from a table, and from what its earlier snapshots return."""
        for column in columns:
            table = self._table(name)
            transaction = MetadataTransaction(table)
            transaction.update_schema().delete_column((column,)).commit()
            with self.writing(name), translate_storage_errors(name):
                self._metadata_store.commit(table, transaction.result())

    def _add_missing_columns(self, table: TableSpec) -> bool:
        """Adds missing columns to a table. Returns False if no columns were missing."""
        current_table = self._table(table.name)
        fields = to_table_spec(table.name, current_table).missing_columns(normalize_spec(table))
        if len(fields):
            transaction = MetadataTransaction(current_table)
            with transaction.update_schema() as update:
                update.union_by_name(iceberg_schema(TableSpec(table.name, fields)))
            with self.writing(table.name), suppress(CommitFailedException):
                self._metadata_store.commit(current_table, transaction.result())
        return bool(len(fields))

    def append(
        self,
        name: str,
        data: ArrowRows,
        *,
        digest: str = "",
        summary: Mapping[str, str] | None = None,
        check: CommitCheck | None = None,
    ) -> int:
        """Adds rows as one snapshot, sorted and bucketed, and returns its id."""
        self._check_digest_is_new(self._table(name), digest)
        with self.writing(name):
            staged = [self.stage(name, data)]
            self.check_staged(name, staged, check)
            return self.commit(name, staged, digest=digest, summary=summary)

    def pending(
        self,
        name: str,
        staged: Sequence[StagedFiles],
        instead_of: Sequence[DataFile] = (),
        where: Sequence[Condition] = (),
    ) -> PendingFiles:
        """Returns a view of staged files. ``where`` selects the new rows in a replacement."""
        table = self._table(name)
        files = [_to_lake_file(name, 0, file) for group in staged for file in group.files]
        for file in files:
            file.data.spec_id = table.metadata.default_spec_id  # otherwise set by its manifest
        return PendingFiles(self, name, table.schema(), files, instead_of, where)

    def check_staged(
        self,
        name: str,
        staged: Sequence[StagedFiles],
        check: CommitCheck | None,
        instead_of: Sequence[DataFile] = (),
        where: Sequence[Condition] = (),
    ) -> None:
        """Passes staged files to ``check``, and deletes them if it raises an error."""
        try:
            if check is not None:
                check(self.pending(name, staged, instead_of, where))
        except BaseException:
            self.discard(name, staged)
            raise

    def writing(self, name: str) -> AbstractContextManager[None]:
        """Returns the table's shared write lock. Hold it from staging until commit.

        Raises Conflict while rows are being erased.
        """
        self.place.check_writable()
        return self._locks.write_lock(name)

    def rewriting(self, name: str) -> AbstractContextManager[None]:
        """Like ``writing``, but also waits for and excludes all others that remove files."""
        self.place.check_writable()
        return self._locks.rewrite_lock(name, patient=True)

    def erase(
        self,
        name: str,
        columns: Sequence[str],
        matches: RowMatcher,
        told: StepCallback | None = None,
    ) -> EraseResult:
        """Removes rows from every snapshot, as if they had never been appended."""
        to_table_spec(name, self._table(name)).checked(columns)
        self.place.check_writable()
        with self._locks.erase_lock(name), translate_storage_errors(name):
            erasure = RowEraser(self._metadata_store, name, told or _ignore_step)

            def read(data: DataFile, columns: Sequence[str] | None) -> pa.Table:
                return self.read(name, [_to_lake_file(name, 0, data)], columns=columns)

            return erasure.run(columns, matches, read)

    def history(self, name: str) -> SnapshotHistory:
        """Returns the table's retained snapshots."""
        return replace(self._metadata_store.read_metadata(self._table(name)).history, table=name)

    def versions(self) -> dict[str, str]:
        """Maps each table name to its current metadata location."""
        with translate_storage_errors("the lake's tables"):
            return self._metadata_store.metadata_locations()

    def footprint(self, name: str, known: Footprint) -> Footprint:
        """Returns a table's storage usage and load history, resuming from ``known``."""
        try:
            with translate_storage_errors(name):
                location = self._metadata_store.location(name)
                return read_footprint(self._metadata_store.content(location), location, known)
        except NoSuchTableError:
            raise table_not_found_error(name, self.tables()) from None

    def reading(self, name: str, snapshot: int) -> AbstractContextManager[None]:
        """Prevents a snapshot from expiring while the context is open."""
        return self._locks.reading(name, snapshot)

    @contextmanager
    def pin_files(self) -> Iterator[None]:
        """Blocks file deletion in all tables while the context is open, so files can be copied."""
        with ExitStack() as locks:
            for name in self.tables():
                locks.enter_context(self.rewriting(name))
            yield

    def replace(
        self,
        name: str,
        where: Sequence[Condition],
        data: ArrowRows,
        *,
        digest: str = "",
        summary: Mapping[str, str] | None = None,
        check: CommitCheck | None = None,
    ) -> ReplaceResult:
        """Replaces the rows that match ``where`` with ``data``, in one snapshot."""
        with self.rewriting(name):
            return replace_rows(self, name, where, data, digest, summary or {}, check=check)

    def remove(self, name: str, where: Sequence[Condition], matches: RowMatcher) -> int:
        """Removes the matching rows from the files that ``where`` selects, and counts them."""
        with self.rewriting(name):
            return replace_rows(self, name, where, [], "", {}, matches).removed

    def compact(self, name: str, told: StepCallback | None = None) -> CompactionResult:
        """Merges the small files of each bucket."""
        self.place.check_writable()
        with self._locks.rewrite_lock(name):
            return compact_table(self, name, told or _ignore_step)

    def retain(
        self, name: str, verdict: RetentionPlan, unfinished: int, told: StepCallback | None = None
    ) -> CleanupResult:
        """Sets tags, expires snapshots, and removes every file that no snapshot needs."""
        self.place.check_writable()
        with self._locks.rewrite_lock(name), translate_storage_errors(name):
            return expire_snapshots(
                self._metadata_store, self._locks, name, verdict, unfinished, told or _ignore_step
            )

    def stage(self, name: str, data: ArrowRows, write_id: uuid.UUID | None = None) -> StagedFiles:
        """Writes rows to data files without committing them.

        If ``data`` is an iterable, only one of its tables is in memory at a time.
        """
        table = self._table(name)
        spec = to_table_spec(name, table)
        write_id, counter = write_id or uuid.uuid4(), itertools.count()
        files: list[DataFile] = []
        try:
            with translate_storage_errors(name):
                for rows in [data] if isinstance(data, pa.Table) else data:
                    for part in split_by_bucket(spec, spec.conform(rows)):
                        files += _dataframe_to_data_files(
                            table.metadata, part, table.io, write_id, counter
                        )
        except BaseException:
            _remove_staged_files(table, [str(write_id)])
            raise
        return StagedFiles(str(write_id), sum(f.record_count for f in files), tuple(files))

    def folder(self, name: str) -> str:
        """Returns the path or URL of a table's folder, even if the table does not exist yet."""
        return f"{self.place.tables}/{name.replace('.', '/')}".removeprefix("file://")

    def file_layout(self, spec: TableSpec, columns: Sequence[str], prefix: str) -> FileLayout:
        """Returns how to write data files that are valid after ``create(spec)``."""
        from tondo.features.offline.iceberg.direct_writes import plan_layout

        table = self._table(spec.name) if spec.name in self.tables() else None
        return plan_layout(table, spec, columns, prefix)

    def stage_written(self, name: str, write_id: str, files: Sequence[WrittenFile]) -> StagedFiles:
        """Stages files that follow ``file_layout``, reading only their footers."""
        from tondo.features.offline.iceberg.direct_writes import describe_files

        data_files = describe_files(self._table(name), files)
        return StagedFiles(write_id, sum(file.record_count for file in data_files), data_files)

    def commit(
        self,
        name: str,
        staged: Sequence[StagedFiles],
        *,
        digest: str = "",
        summary: Mapping[str, str] | None = None,
        instead_of: Sequence[DataFile] = (),
    ) -> int:
        """Atomically commits staged files and returns the new snapshot id.

        ``instead_of`` lists the data files to replace. The staged files are deleted if the commit
        fails.
        """
        deadline = time.monotonic() + COMMIT_TIMEOUT_S
        try:
            with translate_storage_errors(name):
                for attempt in itertools.count():
                    try:
                        return self._try_commit(name, staged, digest, summary or {}, instead_of)
                    except CommitFailedException:
                        if time.monotonic() > deadline:
                            raise
                        time.sleep(random.uniform(0, min(1.0, 0.01 * 2**attempt)))
        except BaseException:
            self.discard(name, staged)
            raise
        raise AssertionError("unreachable")

    def _try_commit(
        self,
        name: str,
        staged_files: Sequence[StagedFiles],
        digest: str,
        summary: Mapping[str, str],
        replaced_files: Sequence[DataFile],
    ) -> int:
        table = self._table(name)
        self._check_digest_is_new(table, digest)
        previous_summary = snapshot_summary(get_current_snapshot(table.metadata))
        properties = next_summary(previous_summary, summary, digest, self.clock.now())
        transaction = MetadataTransaction(table)
        update = transaction.update_snapshot(snapshot_properties=properties)
        with (
            FileSwap(transaction, properties)
            if replaced_files
            else update.merge_append() as snapshot
        ):
            for file in replaced_files:
                snapshot.delete_data_file(file)
            for file in itertools.chain.from_iterable(group.files for group in staged_files):
                snapshot.append_data_file(file)
        try:
            self._metadata_store.commit(table, transaction.result())
        except CommitFailedException:
            snapshot._clean_all_uncommitted()
            raise
        return int(snapshot.snapshot_id)

    def _check_digest_is_new(self, table: Table, digest: str) -> None:
        if digest:
            check_digest_is_new(
                ".".join(table.name()), self._metadata_store.read_metadata(table).digests, digest
            )

    def discard(self, name: str, staged: Sequence[StagedFiles]) -> None:
        """Deletes staged files that were not committed."""
        committed_paths = {file.data.file_path for file in self.files(name)}
        if not any(file.file_path in committed_paths for group in staged for file in group.files):
            _remove_staged_files(self._table(name), [group.write_id for group in staged])

    def scan(
        self,
        name: str,
        *,
        columns: Sequence[str] | None = None,
        snapshot: int | None = None,
        where: Sequence[Condition] = (),
    ) -> pa.Table:
        """Returns the rows that match all conditions. Defaults to the latest snapshot."""
        files = self.files(name, snapshot=snapshot, where=where)
        return self.read(name, files, columns=columns, where=where)

    def files(
        self, name: str, *, snapshot: int | None = None, where: Sequence[Condition] = ()
    ) -> list[LakeFile]:
        """Lists the data files that may contain matching rows, sorted by path."""
        table = self._table(name)
        check_operators(where)
        to_table_spec(name, table).checked([condition.column for condition in where])
        if snapshot is None:
            latest_snapshot = get_current_snapshot(table.metadata)
            if latest_snapshot is None:
                return []
            snapshot = latest_snapshot.snapshot_id
        elif table.snapshot_by_id(snapshot) is None:
            raise snapshot_not_found_error(name, snapshot)
        cache = self._manifests or _shared_manifests()
        with translate_storage_errors(name):
            data_files = plan_data_files(table, snapshot, pushdown_filter(where), cache)
        data_files.sort(key=lambda file: str(file.file_path))
        return [_to_lake_file(name, snapshot, file) for file in data_files]

    def fingerprint(self, name: str, snapshot: int) -> str:
        """Returns a string that identifies a snapshot's data files, without listing them.

        Unlike the snapshot id, it changes when rows are erased. Raises NotFound.
        """
        iceberg_snapshot = self._table(name).snapshot_by_id(snapshot)
        if iceberg_snapshot is None:
            raise snapshot_not_found_error(name, snapshot)
        return str(iceberg_snapshot.manifest_list)

    def ranges(
        self, name: str, column: str, *, snapshot: int | None = None
    ) -> list[tuple[LakeFile, int, int]]:
        """Returns per-file min and max values for an integer or timestamp (UTC µs) column."""
        field = self._table(name).schema().find_field(column).field_id
        return [
            (file, *_integer_bounds(file.data, field))
            for file in self.files(name, snapshot=snapshot)
        ]

    def bounds(
        self, name: str, column: str, *, snapshot: int | None = None
    ) -> list[tuple[LakeFile, bytes | None, bytes | None]]:
        """Returns per-file UTF-8 bounds for a string column. Unknown bounds are None."""
        field = self._table(name).schema().find_field(column).field_id
        return [
            (file, *_raw_bounds(file.data, field)) for file in self.files(name, snapshot=snapshot)
        ]

    def null_counts(
        self, name: str, columns: Sequence[str], *, snapshot: int | None = None
    ) -> NullCounts:
        """Counts the nulls in the given columns, using data file statistics."""
        files = [file.data for file in self.files(name, snapshot=snapshot)]
        return count_nulls(self._table(name).schema(), files, columns)

    def spans(self, name: str, column: str) -> list[ColumnSpan]:
        """Returns each data file's row count and value range for a column."""
        return [ColumnSpan(file.rows, *span) for file, *span in self.ranges(name, column)]

    def read(
        self,
        name: str,
        files: Sequence[LakeFile],
        *,
        columns: Sequence[str] | None = None,
        where: Sequence[Condition] = (),
    ) -> pa.Table:
        """Reads the rows that match all conditions from the given data files, in order."""
        table = self._table(name)
        spec = to_table_spec(name, table)
        names = spec.checked(columns)
        read_columns = list(dict.fromkeys([*names, *(condition.column for condition in where)]))
        schema = pa.schema([spec.schema.field(column) for column in read_columns])
        if not files or not read_columns:
            return schema.empty_table().select(names)
        with translate_storage_errors(name):
            scan = ArrowScan(
                table.metadata,
                table.io,
                table.schema().select(*read_columns),
                pushdown_filter(where),
            )
            try:
                data_files = [file.data for file in files]
                if can_read_directly(data_files, schema):
                    rows = read_directly(data_files, table.schema(), schema, where)
                else:
                    rows = scan.to_table([FileScanTask(file) for file in data_files])
                    rows = filter_rows(rows.select(read_columns).cast(schema), where)
            except (pa.ArrowInvalid, OSError) as error:
                if isinstance(error, pa.ArrowInvalid) or is_local(table.location()):
                    check_readable(table.io, (file.data.file_path for file in files))
                raise
        return rows.select(names)

    def describe(self, name: str) -> TableInfo:
        """Returns a table's schema, row count and current snapshot."""
        table = self._table(name)
        latest_snapshot = get_current_snapshot(table.metadata)
        spec = to_table_spec(name, table)
        if latest_snapshot is None:
            return TableInfo(spec, 0, None)
        summary = snapshot_summary(latest_snapshot)
        rows = int(summary.get("total-records", 0))
        digests = self._metadata_store.read_metadata(table).digests
        return TableInfo(spec, rows, latest_snapshot.snapshot_id, digests, summary)

    def summary(self, name: str, snapshot: int | None) -> Mapping[str, str]:
        """Returns a snapshot's summary, falling back to the latest snapshot."""
        table = self._table(name)
        iceberg_snapshot = table.snapshot_by_id(snapshot) or get_current_snapshot(table.metadata)
        return {} if iceberg_snapshot is None else snapshot_summary(iceberg_snapshot)

    def publisher(self, catalog: str, prefix: str) -> CatalogPublisher:
        """Returns a publisher that registers the tables in an external catalog."""
        return CatalogPublisher(self._metadata_store, catalog, prefix)

    def read_document(self, name: str) -> str:
        """Returns a text that is stored beside the tables, or "" if it does not exist."""
        with translate_storage_errors("the lake's catalog"):
            return read_document(self._catalog, name)

    def write_document(self, name: str, content: str) -> None:
        """Atomically creates or replaces a text that is stored beside the tables."""
        self.place.check_writable()
        with translate_storage_errors("the lake's catalog"):
            write_document(self._catalog, name, content)

    def tables(self) -> list[str]:
        """Returns all table names in sorted order."""
        return sorted(self._metadata_store.metadata_locations())

    def _table(self, name: str) -> Table:
        try:
            with translate_storage_errors(name):
                return self._metadata_store.load(name)
        except NoSuchTableError:
            raise table_not_found_error(name, self.tables()) from None


def _ignore_step(step: str) -> None:
    return None


def _to_lake_file(name: str, snapshot: int, data_file: DataFile) -> LakeFile:
    bucket = data_file.partition[0] if len(data_file.partition) else None
    return LakeFile(name, snapshot, bucket, data_file.record_count, data_file)


def _raw_bounds(data_file: DataFile, field_id: int) -> tuple[bytes | None, bytes | None]:
    return (data_file.lower_bounds or {}).get(field_id), (data_file.upper_bounds or {}).get(
        field_id
    )


def _integer_bounds(data_file: DataFile, field_id: int) -> tuple[int, int]:
    lower, upper = _raw_bounds(data_file, field_id)
    if lower is None or upper is None:  # other engines may omit them
        return -(1 << 63), (1 << 63) - 1
    return int.from_bytes(lower, "little", signed=True), int.from_bytes(
        upper, "little", signed=True
    )


def _remove_staged_files(table: Table, write_ids: Sequence[str]) -> None:
    for write_id in write_ids:
        remove_files(files_written_by(f"{table.location()}/data", write_id))


_CATALOG_TABLES = (IcebergNamespaceProperties.__table__, IcebergTables.__table__)


def copy_lake(lake: IcebergLake, destination: LakeLocation, report: StepCallback) -> None:
    """Copies a lake to ``destination``, replacing the tables there. Stop all writers first."""
    target = IcebergLake(destination)
    with translate_storage_errors(f"the lake at {destination.tables}"), lake.pin_files():
        for name in lake.tables():
            report(name)
            folder = name.replace(".", "/")
            source_fs, source_folder = resolve_file_system(f"{lake.place.tables}/{folder}")
            target_fs, target_folder = resolve_file_system(f"{destination.tables}/{folder}")
            if is_local(destination.tables):
                target_fs.create_dir(target_folder)
            copy_recursive(source_fs, source_folder, target_fs, target_folder)
        with (
            lake._catalog.engine.connect() as source_db,
            target._catalog.engine.begin() as target_db,
        ):
            for table in _CATALOG_TABLES:
                rows = [dict(row) for row in source_db.execute(select(table)).mappings()]
                target_db.execute(delete(table))
                if rows:
                    target_db.execute(insert(table), rows)
    IcebergLake(destination)  # finds that its tables have moved, and updates their paths


def _shared_manifests() -> ManifestCache:
    cache: ManifestCache = metadata_cache().setdefault(ManifestCache, ManifestCache())
    return cache
