"""Reads folders of Parquet files, with Hive partitions.

A folder has no versions, so its snapshot id combines the newest file's modification time (Unix ms)
with a checksum of the files up to that time. Earlier snapshots stay readable as long as files are
only added. Changed or removed files are detected.
"""

from __future__ import annotations

import os
import zlib
from collections.abc import Iterator, Sequence
from contextlib import suppress
from copy import copy
from dataclasses import replace
from functools import cached_property, reduce
from operator import and_
from pathlib import Path, PurePosixPath
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.dataset as ds
import pyarrow.parquet as pq
from pyarrow.fs import FileInfo, FileSelector, FileSystem, FileType, LocalFileSystem, S3FileSystem

from tondo.features.definitions.sources import Source
from tondo.features.errors import Conflict, NotFound
from tondo.features.findings import Finding
from tondo.features.offline.external.driver_errors import wrap_driver_errors
from tondo.features.offline.external.table import (
    ColumnTypes,
    ExternalSchema,
    ExternalTable,
    short_digest,
    split_types,
)
from tondo.features.offline.lake import Condition, filter_rows, to_arrow_expression
from tondo.features.offline.null_counts import NullCounts
from tondo.features.offline.tables.changes import UnknownChanges
from tondo.features.reading.arrow_files import ParquetRows
from tondo.features.reading.batching import row_ranges
from tondo.features.reading.column import ConversionWarnings
from tondo.features.reading.files import (
    COMPRESSION_BY_SUFFIX,
    FILE_KIND_BY_SUFFIX,
    DataFile,
    parse_partition_values,
    visible_names,
)
from tondo.features.reading.piece import FileBatch
from tondo.features.reading.spark_streams import UNCOMMITTED_REASON, commit_filter
from tondo.features.reading.table import TypedRows, cast_batch, open_file
from tondo.features.reading.table_formats import METADATA_FOLDERS, check_files_are_current
from tondo.features.system.files import is_partition
from tondo.features.system.s3_endpoint import s3_endpoint
from tondo.features.values.frozen import FrozenMap

_CHECKSUM_BITS = 22
_MAX_LISTED_FILES = 5
_ESTIMATED_ROW_BYTES = 20


class _FileVersion(NamedTuple):
    path: str
    size: int
    mtime_ms: int


class ParquetEvents(ExternalTable):
    """A folder of Parquet files, read with the same conversions as ingestion."""

    _FORMAT = "Parquet"
    _SUFFIXES: tuple[str, ...] = (".parquet", ".parq", ".pq")

    def __init__(self, source: Source) -> None:
        super().__init__(source)
        self._files: Sequence[_FileVersion] = ()  # set for a reader of only some files

    def schema(self) -> pa.Schema:
        """Returns the newest file's schema, plus the partition columns as strings."""
        return self._file_schema(self._current_files()[-1])

    def latest(self) -> int:
        """Returns the snapshot id that covers all current files."""
        return _compute_snapshot_id(self._current_files())

    def as_of(self, moment: int) -> int:
        """Returns the snapshot of the files written at or before the given time."""
        files = [file for file in self._current_files() if _mtime_ms(file) <= moment // 1_000]
        if not files:
            raise NotFound(
                f"no files found in {self.address} as of the requested time",
                "Specify a later timestamp.",
            )
        return _compute_snapshot_id(files)

    def rows(
        self, snapshot: int, types: ColumnTypes, where: Sequence[Condition]
    ) -> Iterator[pa.Table]:
        """Yields a snapshot's rows, pruning files by partition and row groups by statistics."""
        files = [*map(self._check_unchanged, self._files)] or self._files_with(snapshot, types)
        types, keys = split_types(self.source, types)
        for file in map(self._file, files):
            if self._partition_matches(file, where):
                with wrap_driver_errors(self.address, pa.ArrowInvalid):
                    rows = TypedRows.from_file(file, types, self.source.format)
                    rows = replace(rows, remarks=self._remarks)
                    yield from rows.tables(self._matching_row_groups(rows, where), keys)

    def split(
        self, snapshot: int, where: Sequence[Condition], max_rows: int
    ) -> list[tuple[ExternalTable, int]]:
        """Divides the files of the matching partitions among readers."""
        files = [
            _FileVersion(info.path, info.size, _mtime_ms(info))
            for info in self._files_with(snapshot, self.source.columns)
            if self._partition_matches(self._file(info), where)
        ]
        counts = [file.size // _ESTIMATED_ROW_BYTES for file in files]
        parts = (slice(part.start, part.stop) for part in row_ranges(counts, max_rows))
        return [(self._reader(files[part]), sum(counts[part])) for part in parts]

    def estimate_rows(self, snapshot: int) -> int:
        """Estimates the row count from the sizes of the files."""
        return (
            sum(int(file.size) for file in self._snapshot_files(snapshot)) // _ESTIMATED_ROW_BYTES
        )

    def _identify(self, snapshot: int) -> tuple[Any, str]:
        # A snapshot id ignores folder names, although they hold the values of partition columns.
        files = self._snapshot_files(snapshot)
        return None, short_digest([(file.path, file.size, file.mtime_ns) for file in files])

    def _changed_files(
        self, old: int, new: int, where: Sequence[Condition]
    ) -> tuple[None, ExternalTable | None]:
        old_paths = {file.path for file in self._snapshot_files(old)}
        try:
            files = self._files_with(new, self.source.columns)
        except Conflict as error:  # the caller may not need that column
            raise UnknownChanges(error.what) from error
        if not old_paths <= {file.path for file in files}:
            raise self._changed_files_error()
        new_files = [
            _FileVersion(f.path, f.size, _mtime_ms(f)) for f in files if f.path not in old_paths
        ]
        return None, self._reader(new_files) if new_files else None

    def _reader(self, files: Sequence[_FileVersion]) -> ExternalTable:
        reader = copy(self)
        reader._files = files
        vars(reader).pop("_location", None)  # a worker connects with its own credentials
        return reader

    def _null_counts(
        self, snapshot: int, columns: Sequence[str], others: Sequence[str] = ()
    ) -> NullCounts:
        """Counts the nulls in the given columns, using file footers where possible."""
        counts = NullCounts()
        for file in map(self._file, self._snapshot_files(snapshot)):
            with wrap_driver_errors(self.address, pa.ArrowInvalid):
                types = self.source.given_columns
                file_rows = TypedRows.from_file(file, types, self.source.format)
                schema, row_count = _top_level_schema(file_rows.reader), file_rows.reader.rows
                external_schema = ExternalSchema.from_source(self.source, schema)
                recorded_counts = self._recorded_null_counts(file_rows, columns)
                counts.rows += row_count
                columns_to_scan = {}
                for name in dict.fromkeys([*columns, *others]):
                    if name not in external_schema.names:
                        if file_rows.file.folders.get(name) is None:
                            counts.add_absent(name, row_count)
                    elif name in columns:
                        null_count = recorded_counts.get(name)
                        if null_count is not None and external_schema.preserves_nulls([name]):
                            counts.nulls[name] += null_count
                        else:
                            columns_to_scan[name] = self.source.columns[name]
                if columns_to_scan:
                    for rows in TypedRows.from_file(
                        file, columns_to_scan, self.source.format
                    ).tables():
                        counts.add_nulls(rows)
        return counts

    def reading_remarks(
        self, snapshot: int, columns: Sequence[str], where: Sequence[Condition] = ()
    ) -> Iterator[Finding]:
        """Yields conversion warnings, and lists skipped files that may contain rows."""
        yield from super().reading_remarks(snapshot, columns, where)
        _, root = self._location
        entries = self._list_files()
        if newer_file_count := sum(
            _mtime_ms(file) > snapshot >> _CHECKSUM_BITS
            for file in self._committed(self._data_files(entries))
        ):
            yield Finding(
                "skipped-files",
                f"{self.address}: skipped {newer_file_count:,} "
                f"file{'s' * (newer_file_count > 1)} written after the time of this join. "
                "Folders are not versioned: if a file was rewritten or deleted since then, "
                "its earlier rows are missing",
                subject=self.source.name,
            )
        data_files = _select_data_files(root, entries, self._SUFFIXES)
        committed_paths = {file.path for file in self._committed(data_files)}
        if names := sorted(f.base_name for f in data_files if f.path not in committed_paths):
            yield Finding(
                "skipped-files",
                f"{self.address}: skipped {_list_names(names)}: {UNCOMMITTED_REASON}",
                subject=self.source.name,
            )
        data_paths = {file.path for file in data_files}
        skipped_files = (entry for entry in entries if entry.path not in data_paths)
        paths = (PurePosixPath(entry.path[len(root) :].strip("/")) for entry in skipped_files)
        if names := sorted(str(path) for path in paths if _may_have_rows(path)):
            yield Finding(
                "skipped-files",
                f"{self.address}: skipped {_list_names(names)}. Only files that end in "
                f"{' or '.join(self._SUFFIXES)}, or have no suffix, are read. Names that start "
                "with _ or a dot are ignored",
                subject=self.source.name,
            )

    def _recorded_null_counts(
        self, rows: TypedRows, columns: Sequence[str]
    ) -> dict[str, int | None]:
        """Returns the null counts that a file's footer has for declared columns."""
        footer = pq.read_metadata(rows.file.path.as_posix(), filesystem=rows.file.storage)
        return {n: _footer_null_count(footer, rows.names[n]) for n in columns if n in rows.names}

    def _ambiguous_columns(self, columns: Sequence[str], where: Sequence[Condition]) -> list[str]:
        """Returns the columns to check for conversion warnings.

        These are ambiguous timestamp columns, and partition columns whose values may conflict with
        the file contents.
        """
        files = [*map(self._file, self._committed(self._data_files(self._list_files())))]
        files = [file for file in files if self._partition_matches(file, where)]
        time_columns = [name for name in columns if "time" in self.source.columns[name]]
        is_julian = bool(time_columns) and any(map(self._may_be_julian, files))
        partition_columns = {name for file in files for name in file.folders}
        return [
            *super()._ambiguous_columns(columns, where),
            *(c for c in columns if c in partition_columns),
            *(time_columns if is_julian else ()),
        ]

    def _may_be_julian(self, file: DataFile) -> bool:
        """Checks whether a file may be in Spark's legacy calendar, as all its ORC files are."""
        with wrap_driver_errors(self.address, pa.ArrowInvalid):
            return file.kind == "orc" or bool(ParquetRows.open(file, self.source.format, {}).julian)

    def _partition_matches(self, file: DataFile, where: Sequence[Condition]) -> bool:
        """Checks whether a file's partition values satisfy the conditions."""
        where = [condition for condition in where if condition.column in file.folders]
        types = {condition.column: self.source.columns[condition.column] for condition in where}
        row = cast_batch(
            file, FileBatch({}, 1), types, self.source.format, {}, ConversionWarnings()
        )
        return not where or filter_rows(row, where).num_rows > 0

    def _matching_row_groups(self, rows: TypedRows, where: Sequence[Condition]) -> list[int] | None:
        """Returns the row groups that may match ``where``, or None to read them all."""
        schema = _top_level_schema(rows.reader)
        bounds = ExternalSchema.from_source(self.source, schema).bounds(where)
        if not bounds:
            return None
        path, storage = rows.file.path.as_posix(), rows.file.storage or LocalFileSystem()
        fragment = ds.ParquetFileFormat().make_fragment(path, storage)
        filters = (to_arrow_expression(bound, schema.field(bound.column).type) for bound in bounds)
        return [group.id for group in fragment.subset(reduce(and_, filters), schema).row_groups]

    def _file_schema(self, info: FileInfo) -> pa.Schema:
        file = self._file(info)
        schema = _top_level_schema(open_file(file, self.source.format, {}))
        partition_fields = [
            (name, pa.string()) for name in file.folders if name not in schema.names
        ]
        return pa.schema([*schema, *partition_fields])

    def _file(self, info: FileInfo) -> DataFile:
        filesystem, _ = self._location
        storage = None if isinstance(filesystem, LocalFileSystem) else filesystem
        path = Path(info.path)
        return DataFile(
            path, self._FORMAT.lower(), None, FrozenMap(parse_partition_values(path)), storage
        )

    @cached_property
    def _location(self) -> tuple[FileSystem, str]:
        """The file system and the table's root path."""
        with wrap_driver_errors(self.address, pa.ArrowInvalid):
            if "://" not in self.address:
                return LocalFileSystem(), self.address
            if self.address.startswith("s3://") and "?" not in self.address:
                endpoint = s3_endpoint() or None
                if endpoint or os.environ.get("AWS_REGION"):  # no region lookup
                    path = self.address.removeprefix("s3://")
                    return S3FileSystem(endpoint_override=endpoint), path
            filesystem, root = FileSystem.from_uri(self.address)
            return filesystem, root

    def _list_files(self) -> list[FileInfo]:
        """Lists all files under the root folder, recursively."""
        filesystem, root = self._location
        with wrap_driver_errors(self.address, pa.ArrowInvalid):
            selector, infos = FileSelector(root, allow_not_found=True, recursive=True), []
            with suppress(NotADirectoryError):  # a single local file
                infos = filesystem.get_file_info(selector)
            infos = infos or [filesystem.get_file_info(root)]
        return [info for info in infos if info.type == FileType.File]

    def _current_files(self) -> list[FileInfo]:
        """Lists the data files. Raises BadInput if table metadata marks any file as obsolete."""
        storage, root = self._location
        entries = self._list_files()
        data_files = self._committed(self._data_files(entries))
        if not data_files:
            hint = "Wait for the streaming query to commit a batch with rows."
            raise NotFound(f"{self.address}: {UNCOMMITTED_REASON}", hint)
        folders = {PurePosixPath(entry.path).parent for entry in entries}
        tables = [folder.parent for folder in folders if folder.name in METADATA_FOLDERS]
        tables += [folder for folder in _candidate_table_roots(root) if folder.name]
        scheme = "".join(self.address.rpartition("://")[:2])
        check_files_are_current(
            storage, [PurePosixPath(f.path) for f in data_files], tables, scheme
        )
        return data_files

    def _data_files(self, entries: Sequence[FileInfo]) -> list[FileInfo]:
        """Selects the data files from ``entries``, oldest first."""
        _, root = self._location
        data_files = _select_data_files(root, entries, self._SUFFIXES)
        if not data_files:
            hint = f"Check the address. Files must end in {self._SUFFIXES[0]}, or have no suffix."
            raise NotFound(f"no {self._FORMAT} files found in {self.address}", hint)
        return sorted(data_files, key=lambda file: (_mtime_ms(file), file.path))

    def _snapshot_files(self, snapshot: int) -> list[FileInfo]:
        files = [
            file
            for file in self._data_files(self._list_files())
            if _mtime_ms(file) <= snapshot >> _CHECKSUM_BITS
        ]
        if not files or _compute_snapshot_id(files) != snapshot:
            files = self._committed(files)
        if not files or _compute_snapshot_id(files) != snapshot:
            raise self._changed_files_error()
        return files

    def _committed(self, files: Sequence[FileInfo]) -> list[FileInfo]:
        storage, root = self._location
        with wrap_driver_errors(self.address):
            is_committed = commit_filter(storage, PurePosixPath(root))
        return [file for file in files if is_committed(file.base_name)]

    def _files_with(self, snapshot: int, types: ColumnTypes) -> list[FileInfo]:
        """Lists a snapshot's files. Raises Conflict if the newest one lacks a column."""
        files = self._snapshot_files(snapshot)
        schema = ExternalSchema.from_source(self.source, self._file_schema(files[-1]))
        schema.required_columns(types)
        return files

    def _check_unchanged(self, file: _FileVersion) -> FileInfo:
        filesystem, _ = self._location
        with wrap_driver_errors(self.address):
            info = filesystem.get_file_info(file.path)
        # Object stores may report milliseconds in a listing, but only seconds for one file.
        tolerance_ms = 0 if isinstance(filesystem, LocalFileSystem) else 999
        if info.size != file.size or abs(_mtime_ms(info) - file.mtime_ms) > tolerance_ms:
            raise self._changed_files_error()
        return info

    def _changed_files_error(self) -> NotFound:
        return NotFound(
            f"files in {self.address} were changed or removed after the snapshot was taken",
            "Earlier snapshots stay readable only if existing files are left unchanged.",
        )


def _top_level_schema(reader: Any) -> pa.Schema:
    """Returns the schema of a file's top-level columns."""
    return pa.schema([reader.schema.field(name) for name in reader.top])


def _footer_null_count(footer: pq.FileMetaData, column: str) -> int | None:
    """Returns a scalar column's null count, or None if the footer doesn't record it."""
    paths = [footer.schema.column(index).path for index in range(footer.num_columns)]
    if column not in paths:
        return None
    groups = map(footer.row_group, range(footer.num_row_groups))
    statistics = [group.column(paths.index(column)).statistics for group in groups]
    if all(stats is not None and stats.has_null_count for stats in statistics):
        return sum(int(stats.null_count) for stats in statistics)
    return None


def _compute_snapshot_id(files: Sequence[FileInfo]) -> int:
    file_signatures = (
        f"{file.path.rpartition('/')[2]} {file.size} {_mtime_ms(file)}\n" for file in files
    )
    checksum = zlib.crc32("".join(file_signatures).encode()) & ((1 << _CHECKSUM_BITS) - 1)
    return _mtime_ms(files[-1]) << _CHECKSUM_BITS | checksum


def _mtime_ms(file: FileInfo) -> int:
    """Returns the file's modification time in Unix ms."""
    return int(file.mtime_ns // 1_000_000)


def _list_names(names: Sequence[str]) -> str:
    omitted = len(names) - _MAX_LISTED_FILES
    return ", ".join(names[:_MAX_LISTED_FILES]) + f" and {omitted:,} more" * (omitted > 0)


def _may_have_rows(path: PurePosixPath) -> bool:
    """Checks whether a path looks like data rather than a marker, checksum or metadata."""
    suffixes = {suffix.lower() for suffix in path.suffixes}
    is_metadata = ".crc" in suffixes or not set(METADATA_FOLDERS).isdisjoint(path.parts)
    return not is_metadata and bool(
        suffixes & {*FILE_KIND_BY_SUFFIX, *COMPRESSION_BY_SUFFIX, ".snappy", ".avro"}
    )


def _candidate_table_roots(root: str) -> Iterator[PurePosixPath]:
    """Yields parent folders that could be the root of an enclosing table."""
    folder = Path(root)
    while is_partition(folder) or folder.name == "data" or folder.suffix in (".parquet", ".orc"):
        folder = folder.parent
        yield PurePosixPath(folder)


def _select_data_files(
    root: str, files: Sequence[FileInfo], suffixes: Sequence[str]
) -> list[FileInfo]:
    """Returns the files that are not hidden, and have one of the suffixes or none."""
    paths = [tuple(file.path[len(root) :].strip("/").split("/")) for file in files]
    folders: dict[tuple[str, ...], dict[str, bool]] = {}
    for parts in paths:
        for depth, name in enumerate(parts):
            folders.setdefault(parts[:depth], {})[name] = depth < len(parts) - 1
    visible = {folder: visible_names(entries) for folder, entries in folders.items()}
    return [
        file
        for file, parts in zip(files, paths, strict=True)
        if os.path.splitext(file.path)[1].lower() in ("", *suffixes)
        and all(name in visible[parts[:depth]] for depth, name in enumerate(parts))
    ]
