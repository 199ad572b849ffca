"""Presents data files as DuckDB views, for comparisons that may not fit in memory."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing, contextmanager
from tempfile import TemporaryDirectory
from typing import Any

import duckdb
import pyarrow as pa

from tondo.features.derived.connection import (
    connect,
    in_ranges,
    path_list,
    quote,
    raise_storage_error,
    sql_type,
    time_literal,
)
from tondo.features.derived.recomputation import RowFiles
from tondo.features.errors import BadInput, Unavailable
from tondo.features.offline.tables.event_files import escape_name

_BATCH_ROWS = 1 << 16


@contextmanager
def open_database(tables: Mapping[str, RowFiles]) -> Iterator[Any]:
    """Yields a connection with one view for each entry. Never run a user's SQL on it."""
    paths = [path for rows in tables.values() for path in rows.paths]
    with TemporaryDirectory(prefix="tondo-sql-") as folder, closing(connect(paths, [folder])) as db:
        try:
            for name, rows in tables.items():
                db.execute(f"CREATE VIEW {quote(name)} AS {select_rows(rows)}")
            yield db
        except (duckdb.IOException, duckdb.OutOfMemoryException) as error:
            raise Unavailable(
                f"cannot compare the rows of a derived table: {error}",
                "Check the free memory and disk space, and try again.",
            ) from None
        except duckdb.Error as error:
            raise_storage_error(error)
            raise


def select_rows(rows: RowFiles, *, with_positions: bool = False) -> str:
    """Returns a query for the selected rows that are not late.

    ``with_positions`` adds ``__file``, an index into the paths, and ``__row``.
    """
    source, types = rows.source, rows.source.columns
    if len({name.lower() for name in types}) < len(types):
        raise BadInput(
            f"source {source.name!r} has columns whose names differ only in case",
            "Rename one of them, or omit it from schema=.",
        )
    stored_names = {name: quote(escape_name(name)) for name in types}
    # This supplies the columns that were added after all the files were written.
    nulls = ", ".join(f"NULL::{sql_type(types[name])} AS {stored_names[name]}" for name in types)
    scan = f"SELECT {nulls} WHERE false"
    columns = ", ".join(f"{stored} AS {quote(name)}" for name, stored in stored_names.items())
    if rows.paths:
        positions = ", file_index AS __file, file_row_number AS __row" * with_positions
        options = "union_by_name = true, hive_partitioning = false, can_have_nan = true"
        files = f"read_parquet({path_list(rows.paths)}, {options})"
        scan = f"SELECT *{positions} FROM {files} UNION ALL BY NAME {scan}"
        columns += ", __file, __row" * with_positions
    event_time, available_at = quote(source.event_time), quote(source.available_at)
    conditions = [in_ranges(source.event_time, rows.ranges)]
    if rows.cut is not None:
        conditions.append(f"{available_at} <= {time_literal(rows.cut)}")
    if source.lateness is not None:
        received_at = column_list([*source.lateness_columns, source.available_at])
        delay = f"epoch_us(coalesce({received_at})) - epoch_us({event_time})"
        conditions.append(f"{delay} <= {int(source.lateness)}")
    return f"SELECT * FROM (SELECT {columns} FROM ({scan})) WHERE {' AND '.join(conditions)}"


def column_list(names: Iterable[str]) -> str:
    """Quotes and joins column names."""
    return ", ".join(map(quote, names))


def query_batches(db: Any, query: str) -> Iterator[pa.Table]:
    """Streams a query's result."""
    for batch in db.sql(query).to_arrow_reader(_BATCH_ROWS):
        yield pa.Table.from_batches([batch])
