"""Reads Delta tables. Each version is a snapshot."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from copy import copy
from datetime import UTC, datetime
from typing import Any

import pyarrow as pa
from deltalake import DeltaTable, QueryBuilder
from deltalake.exceptions import DeltaError, TableNotFoundError
from deltalake.fs import DeltaStorageHandler

from tondo.features.errors import BadInput, NotFound
from tondo.features.offline.external.delta_files import AddAction, DeltaFiles, is_compaction
from tondo.features.offline.external.driver_errors import wrap_driver_errors
from tondo.features.offline.external.table import (
    ColumnTypes,
    ExternalSchema,
    ExternalTable,
    build_count_query,
    build_select,
    parse_null_counts,
    short_digest,
)
from tondo.features.offline.lake import Condition
from tondo.features.offline.metadata_cache import metadata_cache
from tondo.features.offline.null_counts import NullCounts
from tondo.features.offline.tables.changes import UnknownChanges
from tondo.features.system.s3_endpoint import s3_endpoint

_MAX_CACHED_VERSIONS = 4
_UNSUPPORTED_FEATURE = re.compile(r"Unsupported table features required: \[(\w)(\w*)[],]")


class DeltaEvents(ExternalTable):
    """A Delta table, read with Delta's engine to support deletion vectors and renamed columns."""

    _part: tuple[DeltaFiles, list[AddAction]] | None = None  # set for a reader of only some files

    def schema(self) -> pa.Schema:
        """Returns the latest version's schema."""
        return pa.schema(self._table(None).schema())

    def latest(self) -> int:
        """Returns the latest version number."""
        return self._table(None).version()

    def as_of(self, moment: int) -> int:
        """Returns the version that was current at the given time."""
        table = self._load(None)
        with self._wrap_errors():
            first_commit_ms = min(commit["timestamp"] for commit in table.history())
            if moment < first_commit_ms * 1_000:
                raise NotFound(
                    f"Delta table {self.address} has no version as of the requested time",
                    "Specify a later timestamp.",
                )
            table.load_as_version(datetime.fromtimestamp(moment / 1e6, UTC))
        return table.version()

    def rows(
        self, snapshot: int, types: ColumnTypes, where: Sequence[Condition]
    ) -> Iterator[pa.Table]:
        """Yields a version's rows, pruning files by partition and statistics."""
        if self._part:
            yield from self._read_files(snapshot, types, *self._part)
            return
        table = self._table(snapshot)
        schema = ExternalSchema.from_source(self.source, pa.schema(table.schema()))
        query = build_select(schema.required_columns(types), "t", schema.bounds(where))
        with self._wrap_errors():
            batches = QueryBuilder().register("t", table).execute(query)
            try:
                for batch in pa.RecordBatchReader.from_stream(batches):
                    yield schema.cast(batch, types, self._remarks)
            except pa.ArrowInvalid as error:
                if "not found" in str(error):  # the log entry exists, but its data files are gone
                    raise self._missing_version_error(snapshot) from error
                raise

    def _null_counts(
        self, snapshot: int, columns: Sequence[str], others: Sequence[str] = ()
    ) -> NullCounts:
        """Counts the nulls in the given columns with Delta's query engine."""
        table = self._table(snapshot)
        schema = ExternalSchema.from_source(self.source, pa.schema(table.schema()))
        if not schema.preserves_nulls(columns):
            return super()._null_counts(snapshot, columns)
        with self._wrap_errors():
            result = (
                QueryBuilder().register("t", table).execute(build_count_query(schema, columns, "t"))
            )
            return parse_null_counts(pa.RecordBatchReader.from_stream(result).read_all(), columns)

    def estimate_rows(self, snapshot: int) -> int:
        """Returns the row count that the log records."""
        return sum(each.get("num_records") or 0 for each in self._files(snapshot).actions.values())

    def _identify(self, snapshot: int) -> tuple[Any, str]:
        files = self._files(snapshot)
        schema = ExternalSchema.from_source(self.source, files.schema)
        names = schema.required_columns(sorted(schema.names))
        columns = [(files.stored_name(name), str(files.schema.field(name).type)) for name in names]
        return columns, short_digest(sorted(files.actions))

    def _compactions(self, old: int, new: int, contents: str) -> list[tuple[int, int]]:
        if new < old or self._identify(old)[1] != contents:
            raise UnknownChanges(f"table {self.address} was replaced")
        with self._wrap_errors():
            storage = DeltaStorageHandler(self.address, self._storage_options())
            return [(n, n + 1) for n in range(old, new) if is_compaction(storage, n + 1)]

    def _changed_files(
        self, old: int, new: int, where: Sequence[Condition]
    ) -> tuple[ExternalTable | None, ExternalTable | None]:
        def only_in(files: DeltaFiles, other: DeltaFiles) -> ExternalTable | None:
            bounds = ExternalSchema.from_source(self.source, files.schema).bounds(where)
            reader, actions = copy(self), files.missing_from(other, bounds)
            reader._part = files, actions
            return reader if actions else None

        old_files, new_files = self._files(old), self._files(new)
        return only_in(old_files, new_files), only_in(new_files, old_files)

    def _read_files(
        self, version: int, types: ColumnTypes, files: DeltaFiles, actions: Sequence[AddAction]
    ) -> Iterator[pa.Table]:
        schema = ExternalSchema.from_source(self.source, files.schema)
        with self._wrap_errors():
            try:
                for action in actions:
                    for rows in files.read(action, schema.required_columns(types)):
                        yield schema.cast(rows, types, self._remarks)
            except FileNotFoundError as error:
                raise self._missing_version_error(version) from error

    def _files(self, version: int) -> DeltaFiles:
        table = self._table(version)
        storage = DeltaStorageHandler(self.address, self._storage_options())
        return DeltaFiles(table, storage, self.address)

    def _storage_options(self) -> dict[str, str] | None:
        if self.address.startswith("s3") and (endpoint := s3_endpoint()):
            is_http = endpoint.startswith("http://")
            return {"aws_endpoint_url": endpoint, "allow_http": str(is_http).lower()}
        return None

    def _table(self, version: int | None) -> DeltaTable:
        """Returns a version, which callers must not modify. The latest is always loaded again."""
        tables: dict[int, DeltaTable] = metadata_cache().setdefault((DeltaTable, self.address), {})
        table = self._load(version) if version is None or version not in tables else tables[version]
        tables[table.version()] = table
        if len(tables) > _MAX_CACHED_VERSIONS:
            del tables[next(iter(tables))]
        return table

    def _load(self, version: int | None) -> DeltaTable:
        with self._wrap_errors():
            try:
                return DeltaTable(self.address, version, self._storage_options())
            except TableNotFoundError:
                hint = "Pass the folder that contains _delta_log."
                raise NotFound(f"no Delta table found at {self.address}", hint) from None
            except DeltaError as error:
                if version is not None and "version" in str(error).lower():
                    raise self._missing_version_error(version) from error
                raise

    @contextmanager
    def _wrap_errors(self) -> Iterator[None]:
        with wrap_driver_errors(self.address, DeltaError, pa.ArrowInvalid):
            try:
                yield
            except DeltaError as error:
                if not (match := _UNSUPPORTED_FEATURE.search(str(error))):
                    raise
                feature = match[1].lower() + match[2]
                raise BadInput(
                    f"{self.address} cannot be read: deltalake lacks the table feature {feature}",
                    f"In Spark, run ALTER TABLE delta.`{self.address}` DROP FEATURE {feature}, or "
                    "copy the rows into a table without that feature.",
                ) from None

    def _missing_version_error(self, version: int) -> NotFound:
        message = f"version {version} of Delta table {self.address} is no longer available"
        return NotFound(
            message, "Some of its files are missing. VACUUM deletes the files of old versions."
        )
