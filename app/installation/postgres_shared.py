"""PostgreSQL tables that many processes write, unlike the stores that have a single writer."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import psycopg

from tondo.app.errors import Unavailable
from tondo.app.installation.postgres_connection import PostgresConnection, open_connection
from tondo.app.installation.settings import StateSettings


class SharedSchema:
    """A session in a schema that its first user creates. Only one thread may use it at a time."""

    def __init__(self, settings: StateSettings, name: str, tables_sql: str) -> None:
        self._settings, self._name, self._tables_sql = settings, name, tables_sql
        self._connection: PostgresConnection | None = None

    @contextmanager
    def transaction(self) -> Iterator[PostgresConnection]:
        """Commits at the end of the block. Raises Unavailable if the server fails or refuses."""
        try:
            connection = self._begin()
            yield connection
            connection.execute(b"COMMIT")
        except BaseException as error:
            self.close()  # which rolls back, and finds the new primary after a failover
            if isinstance(error, psycopg.Error):
                reason = str(error).strip().partition("\n")[0]
                raise Unavailable(
                    f"cannot use {self._name} in the state database: {reason}",
                    "Check the server and the setting state.url.",
                ) from error
            raise

    def close(self) -> None:
        """Disconnects until the next transaction."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _begin(self) -> PostgresConnection:
        # Whatever the server's default, a statement must see what the last holder of a lock wrote.
        begin = b"BEGIN ISOLATION LEVEL READ COMMITTED"
        if self._connection is not None:
            try:
                self._connection.execute(begin)
                return self._connection
            except psycopg.Error:  # it was lost while idle
                self.close()
        db = self._connection = open_connection(self._settings.url, self._settings.password_file)
        db.execute(f"SET search_path = {self._name}".encode())
        db.execute(begin)
        query = b"SELECT 1 FROM pg_namespace WHERE nspname = $1"
        if not db.execute(query, (self._name,)).fetchone():
            db.execute(b"SELECT pg_advisory_xact_lock(hashtext($1), 0)", (self._name,))
            if not db.execute(query, (self._name,)).fetchone():
                db.execute(f"CREATE SCHEMA {self._name}; {self._tables_sql}".encode())
            db.execute(b"COMMIT; " + begin)
        return db
