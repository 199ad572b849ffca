"""PostgreSQL connections with a dedicated session and a read timeout."""

from __future__ import annotations

import time
from collections.abc import Callable, Generator
from contextlib import closing
from pathlib import Path
from typing import Any

import psycopg
from psycopg.adapt import Loader
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from tondo.app.errors import SettingsError

_READ_TIMEOUT_S = 10.0
"""Seconds without data after which the server is considered down."""
_KEEPALIVE_SETTINGS = {
    "keepalives_idle": 2,
    "keepalives_interval": 2,
    "keepalives_count": 3,
    "user_timeout": 8_000,
}
"""TCP keepalive settings that let either end detect a dead peer within 8 s."""
_DEFAULT_PARAMETERS: dict[str, str | int] = {
    "connect_timeout": 5,
    "application_name": "tondo",
    **{name.replace("user", "tcp_user"): value for name, value in _KEEPALIVE_SETTINGS.items()},
}


def open_connection(url: str, password_file: str = "") -> PostgresConnection:
    """Opens a connection. Raises SettingsError if a pooler shares its session with others."""
    connection = _connect(url, password_file)
    try:
        _check_session(connection, lambda: _connect(url, password_file))
        keepalive_sql = "".join(
            f"SET tcp_{name} = {value};" for name, value in _KEEPALIVE_SETTINGS.items()
        )
        connection.execute(keepalive_sql.encode())
    except BaseException:
        connection.close()
        raise
    return connection


def shared_session_error() -> SettingsError:
    """Returns the error for a connection whose session is shared by a pooler."""
    return SettingsError(
        "state.url points to a connection pooler that shares sessions between clients, so locks"
        " cannot prevent concurrent writes",
        "Point state.url directly at the server, or at a pool with pool_mode=session.",
    )


def _check_session(
    connection: PostgresConnection, open_other: Callable[[], PostgresConnection]
) -> None:
    """Raises SettingsError if a pooler shares this connection's session with other clients.

    Poolers reuse sessions in LIFO or round-robin order. Concurrent clients can mask either pattern,
    so the writer checks again in each transaction.
    """
    backend_pid = _backend_pid(connection)
    if backend_pid == connection.info.backend_pid:
        return  # a pooler would have reported a different pid
    connection.prepare_threshold = None  # pooled sessions can retain prepared statements
    with closing(open_other()) as other_connection:
        if _backend_pid(connection) != backend_pid or _backend_pid(other_connection) == backend_pid:
            raise shared_session_error()


def _backend_pid(connection: PostgresConnection) -> int:
    """Returns the pid of the connection's server backend."""
    row: tuple[int] | None = connection.execute(b"SELECT pg_backend_pid()").fetchone()
    assert row is not None
    return row[0]


def _connect(url: str, password_file: str) -> PostgresConnection:
    parameters = {**_DEFAULT_PARAMETERS, **conninfo_to_dict(url)}
    if password_file:
        parameters["password"] = Path(password_file).read_text().strip()
    # RawCursor sends statements unchanged, with PostgreSQL's own $1 placeholders.
    connection = PostgresConnection.connect(
        make_conninfo("", **parameters), autocommit=True, cursor_factory=psycopg.RawCursor
    )
    connection.adapters.register_loader("numeric", _IntegerLoader)
    return connection


class _IntegerLoader(Loader):
    """Loads ``numeric`` values as int, since PostgreSQL uses that type for integer sums."""

    def load(self, data: Any) -> int:
        return int(bytes(data))


class PostgresConnection(psycopg.Connection[Any]):
    """A connection that times out if the server stops responding."""

    def wait[Result](self, gen: Generator[Any, Any, Result], *args: Any, **kwargs: Any) -> Result:
        return super().wait(self._with_timeout(gen), *args, **kwargs)

    def _with_timeout[Result](
        self, operation: Generator[Any, Any, Result]
    ) -> Generator[Any, Any, Result]:
        deadline = time.monotonic() + _READ_TIMEOUT_S
        try:
            event = next(operation)
            while True:
                if ready_events := (yield event):
                    deadline = time.monotonic() + _READ_TIMEOUT_S
                elif time.monotonic() > deadline:
                    self.close()
                    raise psycopg.OperationalError(f"no response within {_READ_TIMEOUT_S:.0f} s")
                event = operation.send(ready_events)
        except StopIteration as done:
            return done.value  # type: ignore[no-any-return]
