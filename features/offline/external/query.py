"""Reads from SQL databases such as PostgreSQL through ADBC."""

from __future__ import annotations

import importlib
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from copy import copy
from functools import cached_property, partial
from typing import Any

import orjson
import pyarrow as pa
from adbc_driver_manager import Error, ProgrammingError, dbapi

from tondo.features.algebra.view import to_micros_array
from tondo.features.definitions.external_tables import Query
from tondo.features.definitions.sources import Source
from tondo.features.definitions.sql_text import sql_tokens, without_terminator
from tondo.features.errors import Conflict
from tondo.features.offline.external.driver_errors import describe_cause, wrap_driver_errors
from tondo.features.offline.external.table import (
    ColumnTypes,
    ExternalSchema,
    ExternalTable,
    build_count_query,
    build_select,
    parse_null_counts,
    quote_identifier,
    short_digest,
    sql_literal,
)
from tondo.features.offline.lake import Condition, filter_rows
from tondo.features.offline.metadata_cache import metadata_cache
from tondo.features.offline.null_counts import NullCounts
from tondo.features.offline.tables.changes import Changes, UnknownChanges, chain_readers
from tondo.features.reading.names import match_columns
from tondo.features.values.naming import did_you_mean

_FILE_DATABASES = ("duckdb", "sqlite")
"""Databases whose driver takes a file path instead of a URL."""

_IDENTIFIER_QUOTES = '"`'
_ROW_HASHES = {
    "duckdb": "hash(hash({}))",
    "postgresql": "hashtextextended(CAST(ROW({}) AS text), 0)",
}
"""Hashes some columns into 64 bits. Standard SQL has no such function."""


class QueryEvents(ExternalTable):
    """An unversioned database table or query.

    Its snapshot is the latest ``available_at`` (UTC µs), and 0 while it is empty. Its bookmark has
    the greatest value of the change column, and a checksum of the rows up to that value. The column
    alone would miss deletes, ties, and transactions that commit late.
    """

    def __init__(self, source: Source, query: Query) -> None:
        super().__init__(source)
        self._place = query
        self._from_clause = _from_clause(query)
        self._row_hash = _ROW_HASHES.get(_driver_name(query.database))

    def schema(self) -> pa.Schema:
        """Returns the query's result schema."""
        schemas = metadata_cache()
        if self._place not in schemas:
            with self._execute(f"SELECT * FROM {self._from_clause} WHERE 1 = 0") as rows:
                fields = [(field.name, _storage_type(field.type)) for field in rows.schema]
            schemas[self._place] = pa.schema(fields)
        return schemas[self._place]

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
        available = self._available_by(snapshot)
        schema = ExternalSchema.from_source(self.source, self.schema())
        types = {**types, **{each.column: "time" for each in available}}
        bounds = schema.bounds([*where, *available], has_collation=True)
        query = build_select(
            schema.required_columns(types), self._from_clause, bounds, self._quote_char
        )
        with self._execute(query) as rows:
            for batch in rows:
                yield filter_rows(
                    schema.cast(_unwrap_extensions(batch), types, self._remarks), available
                )

    def check(self) -> None:
        """Also raises Conflict if the change column is missing, or has no maximum."""
        super().check()
        schema = ExternalSchema.from_source(self.source, self.schema())
        column = self._change_column(schema)
        newest = f"max({quote_identifier(column, self._quote_char)})"
        with self._open_cursor() as cursor:
            try:
                cursor.execute(f"SELECT {newest} FROM {self._from_clause} WHERE 1 = 0")
            except ProgrammingError as error:
                raise Conflict(
                    f"source {self.source.name!r} cannot find the new rows of {self.address} by "
                    f"column {column!r}: {describe_cause(error)}",
                    "Set change_column= to a time or a number that is greater in new rows.",
                ) from None

    def bookmark(self, snapshot: int) -> str:
        """Has the database summarize the rows that are available at a snapshot."""
        schema = ExternalSchema.from_source(self.source, self.schema())
        change_column = self._change_column(schema)
        names = sorted({*schema.required_columns(schema.names), change_column})
        newest = f"max({quote_identifier(change_column, self._quote_char)})"
        last, *checks = self._aggregate(schema, names, [newest], self._available_by(snapshot))
        types = [(name, str(schema.schema.field(name).type)) for name in names]
        columns = short_digest([types, change_column, self.source.format.given()])
        return orjson.dumps([columns, last, short_digest(checks)], default=str).decode()

    def has_new_data(self, snapshot: int, bookmark: str = "") -> bool:
        """Whether the database's summary of the rows has changed. Transfers no rows."""
        return self.latest() != snapshot or (bool(bookmark) and self.bookmark(snapshot) != bookmark)

    def changes(
        self,
        old: int,
        new: int,
        bookmark: str,
        columns: Sequence[str],
        where: Sequence[Condition] = (),
    ) -> Changes:
        """Returns the new rows. Raises UnknownChanges unless all old ones are provably intact."""
        if not self._row_hash:
            raise UnknownChanges("only PostgreSQL and DuckDB can show that old rows are unchanged")
        old_columns, last, _ = orjson.loads(bookmark)
        # Checked first, because `last` may not be comparable with another column.
        if orjson.loads(self._where("1 = 0").bookmark(old))[0] != old_columns:
            raise UnknownChanges(f"the columns of table {self.address} changed")
        column = self._change_column(ExternalSchema.from_source(self.source, self.schema()))
        name = quote_identifier(column)
        is_new = f"{name} IS NOT NULL" if last is None else f"{name} > {sql_literal(last)}"
        old_rows = self._where(f"({is_new}) IS NOT TRUE")
        if new < old or old_rows.bookmark(old) != bookmark:
            raise UnknownChanges(
                f"rows of table {self.address} were updated, deleted, or added without a greater "
                f"value in the change column {column!r}"
            )
        added = [partial(self._where(is_new).pieces, old, columns, where)]
        if new > old:
            later = Condition(self.source.available_at, ">", old)
            added.append(partial(self.pieces, new, columns, [*where, later]))
        return Changes(chain_readers([]), chain_readers(added), partial(old_rows.pieces, old))

    def _available_by(self, snapshot: int) -> list[Condition]:
        return [Condition(self.source.available_at, "<=", snapshot)]

    def _aggregate(
        self,
        schema: ExternalSchema,
        names: Sequence[str],
        totals: Sequence[str],
        where: Sequence[Condition],
    ) -> list[Any]:
        """Returns the totals of some columns, the row count and, if possible, a checksum."""
        totals = [*totals, "count(*)"]
        if self._row_hash:
            values = (_hashable(schema.schema.field(name)) for name in names)
            totals.append(f"sum({self._row_hash.format(', '.join(values))})")
            totals = [f"CAST({total} AS text)" for total in totals]
        rows = build_select(names, self._from_clause, schema.bounds(where), self._quote_char)
        outputs = ", ".join(f"{total} AS n{index}" for index, total in enumerate(totals))
        with self._execute(f"SELECT {outputs} FROM ({rows}) AS s") as result:
            return [column[0].as_py() for column in result.read_all().columns]

    def _where(self, predicate: str) -> QueryEvents:
        reader = copy(self)
        reader._from_clause = f"(SELECT * FROM {self._from_clause} WHERE {predicate}) AS t"
        return reader

    def _change_column(self, schema: ExternalSchema) -> str:
        name, names = self._place.change_column, schema.schema.names
        if name is None:
            return schema.required_columns([self.source.available_at])[0]
        if match := match_columns(self.source.table, [name], names).get(name):
            return match
        raise Conflict(
            f"table {self.address} has no column {name!r} (the change_column of source "
            f"{self.source.name!r})",
            did_you_mean(name, names, "columns"),
        )

    def _null_counts(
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
        if self._row_hash:  # a known dialect, which saves a connection
            return '"'
        with self._open_cursor() as cursor:
            return next(
                (quote for quote in _IDENTIFIER_QUOTES if _is_identifier_quote(quote, cursor)),
                _IDENTIFIER_QUOTES[0],
            )

    @contextmanager
    def _open_cursor(self) -> Iterator[Any]:
        with (
            wrap_driver_errors(self.address, Error),
            _connect(self._place.database) as connection,
            connection.cursor() as cursor,
        ):
            yield cursor


def _from_clause(query: Query) -> str:
    """Ends the user's last line, which may be a comment. A quoted name may contain spaces."""
    sql = f"{without_terminator(query.sql)}\n"
    is_name = query.is_table or set(sql_tokens(sql)[1::2]) <= {"."}
    return sql if is_name else f"({sql}) AS t"


def _hashable(field: pa.Field) -> str:
    """Returns a column for a row hash. As text, an empty list cannot be confused with null."""
    name = quote_identifier(field.name)
    return f"CAST({name} AS text)" if pa.types.is_nested(field.type) else name


def _is_identifier_quote(quote: str, cursor: Any) -> bool:
    name = quote_identifier("n", quote)
    with suppress(Error):
        cursor.execute(f"SELECT {name} FROM (SELECT 1 AS {name}) AS t")
        return bool(cursor.fetchone() == (1,))
    return False


def _driver_name(database: str) -> str:
    scheme = database.partition("://")[0]
    return "postgresql" if scheme == "postgres" else scheme  # libpq accepts both


def _connect(database: str) -> Any:
    """Connects with the driver for the URL scheme, falling back to ADBC's driver lookup."""
    scheme, location = _driver_name(database), database.partition("://")[2]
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
