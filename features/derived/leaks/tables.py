"""DuckDB views of the rows that the check reads, with uniform names for their times."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

import pyarrow as pa

from tondo.features.definitions.sources import Source
from tondo.features.derived.connection import quote
from tondo.features.derived.database import column_list, open_database, query_batches
from tondo.features.derived.recomputation import RowFiles
from tondo.features.derived.row_files import scratch_layout

type Database = Any
"""A DuckDB connection."""
type Row = dict[str, Any]


@contextmanager
def open_tables(inputs: Mapping[str, RowFiles], **results: RowFiles) -> Iterator[Database]:
    """Opens a view of each table, with the extra columns ``__event`` and ``__available`` in µs.

    The views of ``inputs`` are named by ``input_view``, and the others by their keyword.
    """
    tables = {f"input_{name}": files for name, files in inputs.items()} | results
    with open_database({f"stored_{name}": files for name, files in tables.items()}) as db:
        for name, files in tables.items():
            db.execute(
                f"""CREATE TEMP VIEW {quote(name)} AS SELECT *,
                    epoch_us({quote(files.source.event_time)}) AS __event,
                    epoch_us({quote(files.source.available_at)}) AS __available
                FROM {quote(f"stored_{name}")}"""
            )
        yield db


def write_variants(input: RowFiles, queries: Sequence[str], folder: str) -> list[RowFiles]:
    """Writes the result of each query on the view ``input``, to be read in its place."""
    columns, parts = input.source.columns, []
    with open_tables({}, input=input) as db:
        for query in queries:
            rows = query_batches(db, f"SELECT {column_list(columns)} FROM ({query})")
            files = scratch_layout(folder, columns).write(rows)
            parts.append(RowFiles(input.source, tuple(file.path for file in files)))
    return parts


def input_view(name: str) -> str:
    """Returns the quoted name of an input's view."""
    return quote(f"input_{name}")


def all_input_times(names: Iterable[str]) -> str:
    """Returns a subquery with the two times of every row of these inputs."""
    selects = (f"SELECT __event, __available FROM {input_view(name)}" for name in names)
    return f"({' UNION ALL '.join(selects)})"


def fetch_table(db: Database, query: str) -> pa.Table:
    """Runs a query whose result is small."""
    return db.sql(query).to_arrow_table()


def fetch_value(db: Database, query: str, *parameters: Any) -> Any:
    """Returns the first value of a query's first row, or None if it has no rows."""
    rows = db.execute(query, parameters).fetchall()
    return rows[0][0] if rows else None


def columns_of(source: Source, *dtypes: str) -> list[str]:
    """Returns the names of the source's columns that have one of these types."""
    return [name for name, dtype in source.given_columns.items() if dtype in dtypes]


def equal_in(columns: Iterable[str]) -> str:
    """Returns the condition that rows ``a`` and ``b`` agree in these columns, nulls included."""
    conditions = (f"a.{name} IS NOT DISTINCT FROM b.{name}" for name in map(quote, columns))
    return " AND ".join(conditions) or "true"
