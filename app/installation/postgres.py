"""The PostgreSQL state database, with one schema per store."""

from __future__ import annotations

import os
import socket
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any
from uuid import uuid4

import psycopg
from psycopg import pq

from tondo.app.errors import BadInput, Conflict, Unavailable
from tondo.app.installation.postgres_connection import (
    PostgresConnection,
    open_connection,
    shared_session_error,
)
from tondo.app.installation.postgres_foundation import BASE_SCHEMA_SQL
from tondo.training.gallery.database import (
    Database,
    DialectSql,
    QueryCursor,
    SqlConnection,
    Upgrade,
)
from tondo.training.gallery.database_file import open_empty_database

_TAKEOVER_TIMEOUT_S = 9.0
"""Seconds that a new writer waits for the previous writer's lock to be released."""
_MAX_IDLE_CONNECTIONS = 2
"""The maximum number of idle reader connections pooled per schema."""
_TRY_LOCK_SQL = "SELECT pg_try_advisory_lock(hashtext($1), 0)"


@dataclass(frozen=True, slots=True)
class PostgresSchema(Database):
    """The PostgreSQL schema for one store, created when it is first opened for writing.

    The single writer holds a session-level lock and writes only in that session. It resumes after
    an outage unless another writer took over in the meantime.
    """

    url: str
    name: str
    password_file: str = ""
    takeover_s: float = _TAKEOVER_TIMEOUT_S
    _idle_connections: list[PostgresConnection] = field(
        default_factory=list, compare=False, repr=False
    )
    _seen: list[bool] = field(default_factory=list, compare=False, repr=False)

    def __str__(self) -> str:
        return f"{self.name} in PostgreSQL"

    def exists(self) -> bool:
        if not self._seen:
            with closing(_Session(self)) as db:
                if _schema_exists(db):
                    self._seen.append(True)
        return bool(self._seen)

    def reader(self, schema: DialectSql) -> SqlConnection:
        return _Session(self) if self.exists() else open_empty_database(schema)

    def open_writer(self, schema: DialectSql, who: str, upgrade: Upgrade) -> SqlConnection:
        db = _ExclusiveWriter(self)
        try:
            with db.transaction():
                if not _schema_exists(db):
                    db.execute(f"CREATE SCHEMA IF NOT EXISTS {self.name}; {BASE_SCHEMA_SQL}")
                db.execute(schema["postgres"])
                upgrade(db)
                db.begin_term(f"{who} (process {os.getpid()} on {socket.gethostname()})")
        except BaseException:
            db.close()
            raise
        return db

    def lock_holder(self) -> str:
        if not self.exists():
            return ""
        with closing(_Session(self)) as db:
            return str(_scalar(db.execute("SELECT writer FROM about")))

    def take_idle_connection(self) -> PostgresConnection | None:
        """Takes an idle connection from the pool; returns None if there is none."""
        with suppress(IndexError):
            return self._idle_connections.pop()
        return None

    def connect(self) -> PostgresConnection:
        """Opens a new connection to this schema."""
        connection = open_connection(self.url, self.password_file)
        connection.execute(f"SET search_path = {self.name}".encode())
        return connection

    def release_connection(self, link: PostgresConnection) -> None:
        """Returns a connection to the pool, or closes it if it is busy or the pool is full."""
        is_idle = link.info.transaction_status == pq.TransactionStatus.IDLE
        if is_idle and len(self._idle_connections) < _MAX_IDLE_CONNECTIONS:
            self._idle_connections.append(link)
        else:
            link.close()


def _schema_exists(db: SqlConnection) -> bool:
    return _scalar(db.execute("SELECT to_regclass('about')")) is not None


class _Session(SqlConnection):
    """A read-only session that reconnects after an outage, but never inside a transaction."""

    dialect = "postgres"
    _may_write = False

    def __init__(self, schema: PostgresSchema) -> None:
        self._place = schema
        self._in_transaction = False
        with _translate_errors():
            self._link = (not self._may_write and schema.take_idle_connection()) or self._connect()

    def _connect(self) -> PostgresConnection:
        return self._place.connect()

    @property
    def in_transaction(self) -> bool:
        return self._in_transaction  # stays true after a lost connection

    def execute(self, sql: str, values: Sequence[Any] = (), /) -> psycopg.Cursor[Any]:
        return self._run_query(lambda connection: connection.execute(sql.encode(), values))

    def executemany(self, sql: str, rows: Iterable[Sequence[Any]], /) -> psycopg.Cursor[Any]:
        values = list(rows)

        def execute_batch(link: PostgresConnection) -> psycopg.Cursor[Any]:
            cursor = link.cursor()
            cursor.executemany(sql.encode(), values)
            return cursor

        return self._run_query(execute_batch)

    def transaction(self) -> AbstractContextManager[None]:
        raise Unavailable(f"{self._place} was opened read-only")

    @contextmanager
    def snapshot(self) -> Iterator[None]:
        self._begin_transaction("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
        try:
            yield
        finally:
            self._end("ROLLBACK")

    def format_version(self) -> int:
        return int(_scalar(self.execute("SELECT format FROM about")))

    def set_format_version(self, version: int) -> None:
        self.execute("UPDATE about SET format = $1", (version,))

    def close(self) -> None:
        """Returns the connection to the pool."""
        self._place.release_connection(self._link)

    def _begin_transaction(self, sql: str) -> psycopg.Cursor[Any]:
        cursor = self.execute(sql)
        self._in_transaction = True  # set afterwards, so that BEGIN itself can reconnect
        return cursor

    def _end(self, sql: str) -> None:
        try:
            self.execute(sql)
        finally:
            self._in_transaction = False

    def _run_query[Result](self, operation: Callable[[PostgresConnection], Result]) -> Result:
        with _translate_errors():
            try:
                return operation(self._link)
            except psycopg.errors.ReadOnlySqlTransaction:
                self._link.close()  # reconnect next time, in case of a failover
                raise
            except psycopg.OperationalError:
                if self._in_transaction:
                    raise
            self._link.close()
            self._link = self._connect()
            return operation(self._link)


class LockingSession(_Session):
    """A session that commits each statement, and may hold a lock to show that it is alive."""

    _may_write = True
    _lock_name = ""

    def try_lock(self, name: str) -> bool:
        """Takes a lock, now and after every reconnection. Returns False if another holds it."""
        if is_taken := bool(_scalar(self.execute(_TRY_LOCK_SQL, (name,)))):
            self._lock_name = name
        return is_taken

    def is_locked(self, name: str) -> bool:
        """Returns whether any session holds this lock, or writes to the schema of this name."""
        query = """SELECT count(*) FROM pg_locks JOIN pg_database AS d ON d.oid = database
            WHERE datname = current_database() AND locktype = 'advisory' AND granted
            AND (classid, objid, objsubid) = (hashtext($1)::oid, 0, 2)"""
        return bool(_scalar(self.execute(query, (name,))))

    def close(self) -> None:
        """Closes the session, which releases its lock."""
        self._link.close()

    def _connect(self) -> PostgresConnection:
        connection = self._place.connect()
        if self._lock_name:
            connection.execute(_TRY_LOCK_SQL.encode(), (self._lock_name,))
        return connection


class _ExclusiveWriter(_Session):
    """A session that holds the exclusive writer lock until it disconnects.

    Each transaction first checks a session token, because a connection pooler could swap the
    session or share it between writers.
    """

    _may_write = True
    _term = 0

    def __init__(self, schema: PostgresSchema) -> None:
        self._mark = uuid4().hex
        super().__init__(schema)

    @contextmanager
    def transaction(self) -> Iterator[None]:
        # Sending both statements together saves a round trip.
        cursor = self._begin_transaction("BEGIN; SELECT current_setting('tondo.writer', true)")
        try:
            if cursor.nextset() and _scalar(cursor) != self._mark:
                raise shared_session_error()
            yield
        except BaseException:
            self._end("ROLLBACK")
            raise
        self._end("COMMIT")

    def begin_term(self, holder: str) -> None:
        """Increments the writer term (a fencing token) and records ``holder`` as the writer."""
        query = "UPDATE about SET term = term + 1, writer = $1 RETURNING term"
        self._term = _scalar(self.execute(query, (holder,)))

    def close(self) -> None:
        """Closes the session, which releases the writer lock."""
        name, is_owner_sql = (
            self._place.name,
            f"current_setting('tondo.writer', true) = '{self._mark}'",
        )
        with suppress(psycopg.Error):
            self._link.execute(f"UPDATE {name}.about SET writer = '' WHERE {is_owner_sql}".encode())
        self._link.close()

    def _connect(self) -> PostgresConnection:
        connection, name = self._place.connect(), self._place.name
        try:
            timeout_ms = int(self._place.takeover_s * 1_000)
            lock_sql = f"SELECT pg_advisory_lock(hashtext('{name}'), 0)"
            connection.execute(
                f"SET lock_timeout = {timeout_ms}; {lock_sql}; SET lock_timeout = 0;"
                f"SET tondo.writer = '{self._mark}'".encode()
            )
            if self._term and self._term != _read_metadata(connection, b"term"):
                raise Conflict(
                    f"another process has written to {self._place} since the connection was lost",
                    "Restart this process.",
                )
        except psycopg.errors.LockNotAvailable:
            holder = _read_metadata(connection, b"writer") or "another process"
            connection.close()
            raise Conflict(
                f"{self._place} is in use by {holder}",
                "Wait for it to exit, or start the platform (tondo up) so commands share a writer.",
            ) from None
        except BaseException:
            connection.close()
            raise
        return connection


def _read_metadata(connection: PostgresConnection, column: bytes) -> Any:
    with suppress(psycopg.errors.UndefinedTable):  # the first writer is still creating it
        return _scalar(connection.execute(b"SELECT " + column + b" FROM about"))
    return None


def _scalar(rows: QueryCursor) -> Any:
    """Returns the single value in a query result."""
    return rows.fetchone()[0]


@contextmanager
def _translate_errors() -> Iterator[None]:
    try:
        yield
    except psycopg.errors.ReadOnlySqlTransaction as error:
        raise Unavailable(
            "the state database is read-only; nothing was changed",
            "If it is a standby, set state.url to the primary server.",
        ) from error
    except psycopg.errors.InsufficientPrivilege as error:
        raise Unavailable(
            f"the state database denied access: {_first_line(error)}",
            "Allow the database user to create schemas: GRANT CREATE ON DATABASE ... TO ...",
        ) from error
    except (psycopg.OperationalError, OSError) as error:
        raise Unavailable(
            f"the state database is not responding: {_first_line(error)}",
            "Check the server and the setting state.url. Predictions are not affected.",
        ) from error
    except psycopg.DataError as error:
        message = f"the state database cannot store this value: {_first_line(error)}"
        raise BadInput(message) from error


def _first_line(error: Exception) -> str:
    return str(error).strip().partition("\n")[0]
