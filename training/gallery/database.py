"""The interface to a store's database: a SQLite file or a PostgreSQL schema."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager
from typing import Any, Literal, Protocol, TypedDict

from tondo.features.errors import Conflict
from tondo.training.gallery.placeholders import placeholders

NO_LIMIT = 2**63 - 1
"""A ``LIMIT`` value large enough to return all rows."""

Dialect = Literal["sqlite", "postgres"]


class DialectSql(TypedDict):
    """The SQLite and PostgreSQL variants of a SQL script, statement or expression."""

    sqlite: str
    postgres: str


class QueryCursor(Protocol):
    """The result of a SQL statement, with the interface of ``sqlite3.Cursor``."""

    @property
    def description(self) -> Any:
        """The DB-API column descriptions. The first item of each tuple is the column name."""
        ...

    def __iter__(self) -> Iterator[Any]: ...

    def fetchone(self) -> Any:
        """Returns the next row, or None if no rows remain."""
        ...

    def fetchall(self) -> list[Any]:
        """Returns all remaining rows."""
        ...


class SqlConnection(Protocol):
    """A connection to a store's database. Outside a transaction, each statement autocommits."""

    dialect: Dialect
    """Selects the variant of a ``DialectSql`` to run on this connection."""

    @property
    def in_transaction(self) -> bool:
        """Whether a transaction is open."""
        ...

    def execute(self, sql: str, values: Sequence[Any] = ..., /) -> QueryCursor:
        """Runs a statement exactly as written, with ``values`` bound to ``$1``, ``$2``, ..."""
        ...

    def executemany(self, sql: str, rows: Iterable[Sequence[Any]], /) -> QueryCursor:
        """Runs a statement for each row."""
        ...

    def transaction(self) -> AbstractContextManager[None]:
        """Commits the block atomically, or rolls it back on an error. Cannot be nested."""
        ...

    def snapshot(self) -> AbstractContextManager[None]:
        """Runs the block in a read transaction that does not see concurrent writes."""
        ...

    def format_version(self) -> int:
        """Returns the storage format version, or 0 if it is not set."""
        ...

    def set_format_version(self, version: int) -> None:
        """Sets the storage format version within the current transaction."""
        ...

    def close(self) -> None:
        """Closes the connection, and releases the writer lock if it is held."""
        ...


Upgrade = Callable[[SqlConnection], object]


class Database(Protocol):
    """A store's database. ``schema`` is a script that creates any missing tables."""

    def exists(self) -> bool:
        """Returns whether the database has been created."""
        ...

    def reader(self, schema: DialectSql) -> SqlConnection:
        """Opens a read-only connection, which sees empty tables if the database is missing."""
        ...

    def open_writer(self, schema: DialectSql, who: str, upgrade: Upgrade) -> SqlConnection:
        """Opens the exclusive write connection, and runs ``upgrade`` in a transaction.

        Raises Conflict, naming the lock holder, if another writer is connected.
        """
        ...

    def lock_holder(self) -> str:
        """Returns the name of the current writer, or "" if there is none."""
        ...


def copy_store(
    source: SqlConnection, target: SqlConnection, audit_table: str, tables: Iterable[str]
) -> bool:
    """Copies all rows of a store. ``audit_table`` is the name of its audit log table.

    Returns False if they were already copied. Raises Conflict if the target has different data.
    """
    hash_query = f"SELECT hash FROM {audit_table} ORDER BY position DESC LIMIT 1"
    source_hash, target_hash = (
        source.execute(hash_query).fetchone(),
        target.execute(hash_query).fetchone(),
    )
    if target_hash is not None and target_hash != source_hash:
        raise Conflict("the database already contains different data", "Use an empty database.")
    if target_hash is not None:
        return False
    for table in (audit_table, *tables):
        rows = source.execute(f"SELECT * FROM {table}").fetchall()
        if rows:
            placeholder_sql = placeholders(len(rows[0]))
            target.executemany(f"INSERT INTO {table} VALUES ({placeholder_sql})", rows)
    return True
