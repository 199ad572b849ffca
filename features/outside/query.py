"""Reads from SQL databases such as PostgreSQL through ADBC."""

from __future__ import annotations

import importlib
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cached_property
from typing import Any

import pyarrow as pa
from adbc_driver_manager import Error, dbapi

from tondo.features.algebra.view import to_micros_array
from tondo.features.definitions.sources import Source
from tondo.features.offline.lake import Condition, filter_rows
from tondo.features.offline.tables.null_counts import NullCounts
from tondo.features.outside.places import Query
from tondo.features.outside.table import (
    ColumnTypes,
    ExternalSchema,
    ExternalTable,
    build_count_query,
    build_select,
    parse_null_counts,
    quote_identifier,
    wrap_driver_errors,
)

_CONNECTION_HINT = (
    "Check the address. Set the password where the driver looks for it, such as ~/.pgpass."
)
_FILE_DATABASES = ("duckdb", "sqlite")
"""Databases whose driver takes a file path instead of a URL."""

_IDENTIFIER_QUOTES = '"`'


class QueryEvents(ExternalTable):
    """An unversioned, append-only database table or query.

    Its snapshot is the latest ``available_at`` (UTC µs), and 0 while it is empty.
    """

    def __init__(self, source: Source, query: Query) -> None:
        super().__init__(source)
        self._place = query
        self._from_clause = query.sql if query.is_table else f"({query.sql}) AS t"

    def schema(self) -> pa.Schema:
        """Returns the query's result schema."""
        with self._execute(f"SELECT * FROM {self._from_clause} WHERE 1 = 0") as rows:
            return pa.schema([(field.name, _storage_type(field.type)) for field in rows.schema])

    def latest(self) -> int:
        """Returns the maximum ``available_at`` in UTC µs, or 0 if there are no rows."""
        column, schema = (
            self.source.available_at,
            ExternalSchema.from_source(self.source, self.schema()),
        )
        (table_column,) = schema.required_columns([column])
        name = quote_identifier(table_column, self._quote_char)
        with self._execute(f"SELECT max({name}) AS {name} FROM {self._from_clause}") as rows:
            (max_time_table,) = (
                schema.cast(_unwrap_extensions(batch), {column: "time"}) for batch in rows
            )
        times = to_micros_array(max_time_table.column(column).drop_null())
        return int(times[0]) if len(times) else 0

    def as_of(self, moment: int) -> int:
        """Returns the given timestamp as a snapshot id, capped at the latest snapshot."""
        return min(moment, self.latest())

    def rows(
        self, snapshot: int, types: ColumnTypes, where: Sequence[Condition]
    ) -> Iterator[pa.Table]:
        """Streams the rows that were available at the snapshot time."""
        snapshot_condition = Condition(self.source.available_at, "<=", snapshot)
        schema = ExternalSchema.from_source(self.source, self.schema())
        bounds = schema.bounds([*where, snapshot_condition])
        query = build_select(
            schema.required_columns(types), self._from_clause, bounds, self._quote_char
        )
        with self._execute(query) as rows:
            for batch in rows:
                yield filter_rows(
                    schema.cast(_unwrap_extensions(batch), types, self._remarks),
                    [snapshot_condition],
                )

    def null_counts(
        self, snapshot: int, columns: Sequence[str], others: Sequence[str] = ()
    ) -> NullCounts:
        """Counts the current nulls in the given columns with a SQL query."""
        schema = ExternalSchema.from_source(self.source, self.schema())
        columns = [name for name in columns if schema.names.get(name) in schema.schema.names]
        with self._execute(
            build_count_query(schema, columns, self._from_clause, self._quote_char)
        ) as result:
            return parse_null_counts(result.read_all(), columns)

    @contextmanager
    def _execute(self, sql: str) -> Iterator[pa.RecordBatchReader]:
        with self._open_cursor() as cursor:
            cursor.execute(sql)
            yield cursor.fetch_record_batch()

    @cached_property
    def _quote_char(self) -> str:
        """The identifier quote character. MySQL, for example, uses double quotes for strings."""
        with self._open_cursor() as cursor:
            return next(
                (quote for quote in _IDENTIFIER_QUOTES if _is_identifier_quote(quote, cursor)),
                _IDENTIFIER_QUOTES[0],
            )

    @contextmanager
    def _open_cursor(self) -> Iterator[Any]:
        with (
            wrap_driver_errors(self.address, _CONNECTION_HINT, Error),
            _connect(self._place.database) as connection,
            connection.cursor() as cursor,
        ):
            yield cursor


def _is_identifier_quote(quote: str, cursor: Any) -> bool:
    name = quote_identifier("n", quote)
    with suppress(Error):
        cursor.execute(f"SELECT {name} FROM (SELECT 1 AS {name}) AS t")
        return bool(cursor.fetchone() == (1,))
    return False


def _connect(database: str) -> Any:
    """Connects with the driver for the URL scheme, falling back to ADBC's driver lookup."""
    scheme, _, location = database.partition("://")
    try:
        driver = importlib.import_module(f"adbc_driver_{scheme}.dbapi")
    except ModuleNotFoundError:
        if scheme == "postgresql":
            raise
        return dbapi.connect(database)
    if scheme == "bigquery":  # its driver takes options instead of a URL
        return driver.connect(_bigquery_options(location), autocommit=True)
    return driver.connect(location if scheme in _FILE_DATABASES else database)


def _bigquery_options(location: str) -> dict[str, str]:
    """Converts ``PROJECT[/DATASET]``."""
    project, _, dataset = location.strip("/").partition("/")
    options = {"project_id": project, "dataset_id": dataset}
    return {f"adbc.bigquery.sql.{name}": value for name, value in options.items() if value}


def _unwrap_extensions(batch: pa.RecordBatch) -> pa.RecordBatch:
    """Unwraps database-specific types. PostgreSQL's numeric, for example, becomes a string."""
    columns = [
        column.storage if column.type != _storage_type(column.type) else column for column in batch
    ]
    return pa.RecordBatch.from_arrays(columns, names=batch.schema.names)


def _storage_type(arrow_type: pa.DataType) -> pa.DataType:
    is_supported = not isinstance(arrow_type, pa.BaseExtensionType) or isinstance(
        arrow_type, pa.UuidType
    )
    return arrow_type if is_supported else arrow_type.storage_type
