"""Reads Delta tables. Each version is a snapshot."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime

import pyarrow as pa
from deltalake import DeltaTable, QueryBuilder
from deltalake.exceptions import DeltaError, TableNotFoundError

from tondo.features.errors import NotFound
from tondo.features.offline.lake import Condition
from tondo.features.offline.tables.null_counts import NullCounts
from tondo.features.outside.table import (
    ColumnTypes,
    ExternalSchema,
    ExternalTable,
    build_count_query,
    build_select,
    parse_null_counts,
    wrap_driver_errors,
)
from tondo.features.system.s3_endpoint import s3_endpoint

_CONNECTION_HINT = "Check the address and the credentials in the environment."


class DeltaEvents(ExternalTable):
    """A Delta table, read with Delta's engine to support deletion vectors and renamed columns."""

    def schema(self) -> pa.Schema:
        """Returns the latest version's schema."""
        return pa.schema(self._table(None).schema())

    def latest(self) -> int:
        """Returns the latest version number."""
        return self._table(None).version()

    def as_of(self, moment: int) -> int:
        """Returns the version that was current at the given time."""
        table = self._table(None)
        with wrap_driver_errors(self.address, _CONNECTION_HINT, DeltaError):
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
        table = self._table(snapshot)
        schema = ExternalSchema.from_source(self.source, pa.schema(table.schema()))
        query = build_select(schema.required_columns(types), "t", schema.bounds(where))
        with wrap_driver_errors(self.address, _CONNECTION_HINT, DeltaError, pa.ArrowInvalid):
            batches = QueryBuilder().register("t", table).execute(query)
            try:
                for batch in pa.RecordBatchReader.from_stream(batches):
                    yield schema.cast(batch, types, self._remarks)
            except pa.ArrowInvalid as error:
                if "not found" in str(error):  # the log entry exists, but its data files are gone
                    raise self._missing_version_error(snapshot) from error
                raise

    def null_counts(
        self, snapshot: int, columns: Sequence[str], others: Sequence[str] = ()
    ) -> NullCounts:
        """Counts the nulls in the given columns with Delta's query engine."""
        table = self._table(snapshot)
        schema = ExternalSchema.from_source(self.source, pa.schema(table.schema()))
        if not schema.preserves_nulls(columns):
            return super().null_counts(snapshot, columns)
        with wrap_driver_errors(self.address, _CONNECTION_HINT, DeltaError, pa.ArrowInvalid):
            result = (
                QueryBuilder().register("t", table).execute(build_count_query(schema, columns, "t"))
            )
            return parse_null_counts(pa.RecordBatchReader.from_stream(result).read_all(), columns)

    def _table(self, version: int | None) -> DeltaTable:
        with wrap_driver_errors(self.address, _CONNECTION_HINT, DeltaError):
            options = None
            if self.address.startswith("s3") and (endpoint := s3_endpoint()):
                is_http = endpoint.startswith("http://")
                options = {"aws_endpoint_url": endpoint, "allow_http": str(is_http).lower()}
            try:
                return DeltaTable(self.address, version, options)
            except TableNotFoundError:
                raise NotFound(
                    f"no Delta table found at {self.address}", _CONNECTION_HINT
                ) from None
            except DeltaError as error:
                if version is not None and "version" in str(error).lower():
                    raise self._missing_version_error(version) from error
                raise

    def _missing_version_error(self, version: int) -> NotFound:
        message = f"version {version} of Delta table {self.address} is no longer available"
        return NotFound(
            message, "Some of its files are missing. VACUUM deletes the files of old versions."
        )
