"""The SQLite database backend. Writes are synced to disk before they are acknowledged."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tondo.training.gallery.database import (
    Database,
    DialectSql,
    QueryCursor,
    SqlConnection,
    Upgrade,
)
from tondo.training.gallery.lock import WriterLock

_TIMEOUT_S = 10.0


def resolve_database(location: Path | Database) -> Database:
    """Returns the SQLite database for a path; a ``Database`` is returned unchanged."""
    return SqliteFile(location) if isinstance(location, Path) else location


class _SqliteConnection(SqlConnection):
    """A connection to SQLite. A writer's connection holds ``lock`` until it is closed."""

    dialect = "sqlite"

    def __init__(self, uri: str) -> None:
        self.lock: WriterLock | None = None
        self.driver = sqlite3.connect(
            uri, timeout=_TIMEOUT_S, isolation_level=None, check_same_thread=False, uri=True
        )

    @property
    def in_transaction(self) -> bool:
        return self.driver.in_transaction

    def execute(self, sql: str, values: Sequence[Any] = (), /) -> QueryCursor:
        return self.driver.execute(sql, _named_parameters(values))

    def executemany(self, sql: str, rows: Iterable[Sequence[Any]], /) -> QueryCursor:
        return self.driver.executemany(sql, map(_named_parameters, rows))

    @contextmanager
    def transaction(self) -> Iterator[None]:
        self.driver.execute("BEGIN IMMEDIATE")
        try:
            yield
            self.driver.execute("COMMIT")
        except BaseException:
            self.driver.rollback()
            raise

    @contextmanager
    def snapshot(self) -> Iterator[None]:
        self.driver.execute("BEGIN")
        try:
            yield
        finally:
            self.driver.rollback()

    def format_version(self) -> int:
        return int(self.driver.execute("PRAGMA user_version").fetchone()[0])

    def set_format_version(self, version: int) -> None:
        self.driver.execute(f"PRAGMA user_version = {version:d}")  # pragmas take no parameters

    def close(self) -> None:
        self.driver.close()
        if self.lock is not None:
            self.lock.release()
            self.lock = None


def _named_parameters(values: Sequence[Any]) -> dict[str, Any]:
    # To SQLite, $2 is a parameter named "2". A sequence would be bound in order of appearance.
    return {str(number): value for number, value in enumerate(values, 1)}


class MemoryDatabase(Database):
    """An in-memory backend in which every connection opens a new, empty database."""

    def __str__(self) -> str:
        return "memory"

    def exists(self) -> bool:
        return True

    def reader(self, schema: DialectSql) -> SqlConnection:
        return open_empty_database(schema)

    def open_writer(self, schema: DialectSql, who: str, upgrade: Upgrade) -> SqlConnection:
        db = open_empty_database(schema)
        with db.transaction():
            upgrade(db)
        return db

    def lock_holder(self) -> str:
        return ""


@dataclass(frozen=True, slots=True)
class SqliteFile(Database):
    """A SQLite database file, created on first write. A lock file enforces a single writer."""

    path: Path

    def __str__(self) -> str:
        return str(self.path)

    def exists(self) -> bool:
        return self.path.exists()

    def reader(self, schema: DialectSql) -> SqlConnection:
        if not self.exists():
            return open_empty_database(schema)
        return _SqliteConnection(f"{self.path.absolute().as_uri()}?mode=ro")

    def open_writer(self, schema: DialectSql, who: str, upgrade: Upgrade) -> SqlConnection:
        lock = WriterLock(self.path.with_suffix(".lock"), who)
        try:
            db = self._connect(schema)
            with db.transaction():
                upgrade(db)
        except BaseException:
            lock.release()
            raise
        db.lock = lock
        return db

    def lock_holder(self) -> str:
        lock_path = self.path.with_suffix(".lock")
        return lock_path.read_text().strip() if lock_path.exists() else ""

    def _connect(self, schema: DialectSql) -> _SqliteConnection:
        db = _SqliteConnection(self.path.absolute().as_uri())
        db.execute("PRAGMA journal_mode = WAL")
        db.execute("PRAGMA synchronous = FULL")
        db.driver.executescript(schema["sqlite"])
        return db


def open_empty_database(schema: DialectSql) -> SqlConnection:
    """Returns a connection to an empty in-memory database with the given schema."""
    db = _SqliteConnection(":memory:")
    db.driver.executescript(schema["sqlite"])
    return db
