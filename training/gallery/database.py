"""The interface to a store's database: a SQLite file or a PostgreSQL schema."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager
from typing import Any, Literal, Protocol, TypedDict

from tondo.features.errors import Conflict
from tondo.training.gallery.placeholders import placeholders

NO_LIMIT = 2**63 - 1
"""The ``LIMIT`` of a query for all rows."""

Dialect = Literal["sqlite", "postgres"]


class DialectSql(TypedDict):
    """A script, statement or expression that is written separately for each database."""

    sqlite: str
    postgres: str


class QueryCursor(Protocol):
    """The result of a SQL statement, with the interface of ``sqlite3.Cursor``."""

    @property
    def description(self) -> Any:
        """A tuple for each column, which begins with its name."""
        ...

    def __iter__(self) -> Iterator[Any]: ...

    def fetchone(self) -> Any:
        """The next row; None at the end."""
        ...

    def fetchall(self) -> list[Any]:
        """Returns all remaining rows."""
        ...


class Connection(Protocol):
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
        """The version of the store's format, or 0 if none has been set."""
        ...

    def set_format_version(self, version: int) -> None:
        """Records the version of the store's format as part of the current transaction."""
        ...

    def close(self) -> None:
        """Closes the connection, and releases the writer lock if it is held."""
        ...


Upgrade = Callable[[Connection], object]


class Database(Protocol):
    """A store's database. ``schema`` is a script that creates any missing tables."""

    def exists(self) -> bool:
        """Returns whether the database has been created."""
        ...

    def reader(self, schema: DialectSql) -> Connection:
        """Opens a read-only connection, which sees empty tables if the database is missing."""
        ...

    def writer(self, schema: DialectSql, who: str, upgrade: Upgrade) -> Connection:
        """Opens the exclusive write connection, and runs ``upgrade`` in a transaction.

        Raises Conflict, naming the lock holder, if another writer is connected.
        """
        ...

    def holder(self) -> str:
        """Returns the name of the current writer, or "" if there is none."""
        ...


def copy_store(source: Connection, target: Connection, record: str, tables: Iterable[str]) -> bool:
    """Copies all rows of a store. ``record`` is the name of its audit log table.

    Returns False if they were already copied. Raises Conflict if the target has different data.
    """
    latest = f"SELECT hash FROM {record} ORDER BY position DESC LIMIT 1"
    source_hash, target_hash = source.execute(latest).fetchone(), target.execute(latest).fetchone()
    if target_hash is not None and target_hash != source_hash:
        raise Conflict("the database already contains different data", "Use an empty database.")
    if target_hash is not None:
        return False
    for table in (record, *tables):
        rows = source.execute(f"SELECT * FROM {table}").fetchall()
        if rows:
            marks = placeholders(len(rows[0]))
            target.executemany(f"INSERT INTO {table} VALUES ({marks})", rows)
    return True
