"""Connections to PostgreSQL that keep their session and do not wait for ever."""

from __future__ import annotations

import time
from collections.abc import Callable, Generator
from contextlib import closing
from pathlib import Path
from typing import Any, TypeVar

import psycopg
from psycopg.adapt import Loader
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from tondo.app.errors import SettingsError

_SILENT_S = 10.0
"""A server that has sent nothing for so long is away."""
_WATCH = {
    "keepalives_idle": 2,
    "keepalives_interval": 2,
    "keepalives_count": 3,
    "user_timeout": 8_000,
}
"""Both ends notice within 8 s that the other one has lost its power."""
_CLIENT: dict[str, str | int] = {
    "connect_timeout": 5,
    "application_name": "tondo",
    **{name.replace("user", "tcp_user"): value for name, value in _WATCH.items()},
}
_Result = TypeVar("_Result")


def connected(url: str, password_file: str = "") -> Link:
    """A new connection. Raises SettingsError if a pooler lends its session to others."""
    link = _opened(url, password_file)
    try:
        _check_session(link, lambda: _opened(url, password_file))
        watch = "".join(f"SET tcp_{name} = {value};" for name, value in _WATCH.items())
        link.execute(watch.encode())
    except BaseException:
        link.close()
        raise
    return link


def lent() -> SettingsError:
    """The error of a connection whose session is not its own."""
    return SettingsError(
        "state.url leads to a pooler whose clients share sessions, so that no lock could keep a"
        " second process from writing",
        "Set it to the address of the server itself, or of a pool with pool_mode=session.",
    )


def _check_session(link: Link, open_other: Callable[[], Link]) -> None:
    """Raises SettingsError if a pooler lends the session of an open connection to others.

    Poolers lend the one that was used last, or all in turn. Other clients can hide that by chance,
    so the only writer looks again in each transaction.
    """
    session = _session(link)
    if session == link.info.backend_pid:
        return  # a pooler would have given the connection a number of its own
    link.prepare_threshold = None  # a session may have the statements of its former client
    with closing(open_other()) as other:
        if _session(link) != session or _session(other) == session:
            raise lent()


def _session(link: Link) -> int:
    """The number of the server's process that answers."""
    row: tuple[int] | None = link.execute(b"SELECT pg_backend_pid()").fetchone()
    assert row is not None
    return row[0]


def _opened(url: str, password_file: str) -> Link:
    parameters = {**_CLIENT, **conninfo_to_dict(url)}
    if password_file:
        parameters["password"] = Path(password_file).read_text().strip()
    # RawCursor sends statements unchanged, with PostgreSQL's own $1 placeholders.
    link = Link.connect(
        make_conninfo("", **parameters), autocommit=True, cursor_factory=psycopg.RawCursor
    )
    link.adapters.register_loader("numeric", _Sum)
    return link


class _Sum(Loader):
    """The sum of whole numbers, which PostgreSQL gives another type."""

    def load(self, data: Any) -> int:
        return int(bytes(data))


class Link(psycopg.Connection[Any]):
    """A connection that does not wait for ever."""

    def wait(self, gen: Generator[Any, Any, _Result], *args: Any, **kwargs: Any) -> _Result:
        return super().wait(self._limited(gen), *args, **kwargs)

    def _limited(self, answer: Generator[Any, Any, _Result]) -> Generator[Any, Any, _Result]:
        end = time.monotonic() + _SILENT_S
        try:
            event = next(answer)
            while True:
                if ready := (yield event):
                    end = time.monotonic() + _SILENT_S
                elif time.monotonic() > end:
                    self.close()
                    raise psycopg.OperationalError(f"no answer within {_SILENT_S:.0f} s")
                event = answer.send(ready)
        except StopIteration as done:
            return done.value  # type: ignore[no-any-return]
