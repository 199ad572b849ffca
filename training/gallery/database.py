"""The port to the database of a store: a SQLite file or a PostgreSQL schema."""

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


class Rows(Protocol):
    """The result of a statement, as ``sqlite3.Cursor`` has it."""

    @property
    def description(self) -> Any:
        """A tuple for each column, which begins with its name."""
        ...

    def __iter__(self) -> Iterator[Any]: ...

    def fetchone(self) -> Any:
        """The next row; None at the end."""
        ...

    def fetchall(self) -> list[Any]:
        """All other rows."""
        ...


class Connection(Protocol):
    """A connection to a store's database. Outside a transaction, each statement autocommits."""

    dialect: Dialect
    """Selects the variant of a ``DialectSql`` to run on this connection."""

    @property
    def in_transaction(self) -> bool:
        """Whether a transaction is open."""
        ...

    def execute(self, sql: str, values: Sequence[Any] = ..., /) -> Rows:
        """Runs a statement exactly as written, with ``values`` bound to ``$1``, ``$2``, ..."""
        ...

    def executemany(self, sql: str, rows: Iterable[Sequence[Any]], /) -> Rows:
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
        """Ends the connection; a writer releases its lock."""
        ...


Upgrade = Callable[[Connection], object]


class Database(Protocol):
    """Where one store keeps its tables. ``schema`` is a script that creates those that lack."""

    def exists(self) -> bool:
        """Whether anything was ever written."""
        ...

    def reader(self, schema: DialectSql) -> Connection:
        """A connection that only reads; it finds empty tables if nothing was ever written."""
        ...

    def writer(self, schema: DialectSql, who: str, upgrade: Upgrade) -> Connection:
        """The connection of the only writer, after ``upgrade`` in a transaction.

        Raises Conflict with the name of the holder if there is another one.
        """
        ...

    def holder(self) -> str:
        """Who is the only writer; empty if nobody is."""
        ...


def copy_store(source: Connection, target: Connection, record: str, tables: Iterable[str]) -> bool:
    """Copies all rows of a store, whose table ``record`` has the hashes of its changes.

    Returns False if they are there already. Raises Conflict if the target has others.
    """
    latest = f"SELECT hash FROM {record} ORDER BY position DESC LIMIT 1"
    theirs, ours = source.execute(latest).fetchone(), target.execute(latest).fetchone()
    if ours is not None and ours != theirs:
        raise Conflict("the database has other content already", "Use an empty database.")
    if ours is not None:
        return False
    for table in (record, *tables):
        rows = source.execute(f"SELECT * FROM {table}").fetchall()
        if rows:
            marks = placeholders(len(rows[0]))
            target.executemany(f"INSERT INTO {table} VALUES ({marks})", rows)
    return True
