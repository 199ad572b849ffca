"""A PgBouncer of the tests' own, in front of their PostgreSQL."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psycopg

from tests.servers.postgres import PostgresServer, as_owner
from tests.servers.process import ServerProcess, missing
from tests.support.ports import free_port

_START_SECONDS = 30


class Pooler:
    """A PgBouncer, whose clients keep a session as long as its mode says."""

    def __init__(self, folder: Path, server: PostgresServer, mode: str) -> None:
        program = shutil.which("pgbouncer", path="/usr/sbin:/usr/bin:/usr/local/bin")
        if program is None:
            missing("pgbouncer", "apt-get install pgbouncer")
        self._port = free_port()
        settings = folder / "pgbouncer.ini"
        settings.write_text(f"""
[databases]
* = host={server.address} port={server.port} user=tondo
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {self._port}
unix_socket_dir =
auth_type = any
admin_users = tondo
pool_mode = {mode}
default_pool_size = 100
max_client_conn = 1000
""")
        command = [*as_owner(folder), str(program), str(settings)]
        self.process = ServerProcess(command, folder / "pgbouncer.log", folder)

    @property
    def url(self) -> str:
        """The address of the database that is always there."""
        return self.url_of("postgres")

    def url_of(self, database: str) -> str:
        """The address of a database of the server."""
        return f"postgresql://tondo@127.0.0.1:{self._port}/{database}"

    def start(self) -> None:
        """Starts it."""
        self.process.start(self._is_ready, _START_SECONDS)

    def switch(self, mode: str) -> None:
        """Changes how long clients keep a session, also for those that are connected."""
        with self._console() as console:
            console.execute(f"SET pool_mode = '{mode}'")

    def _is_ready(self) -> bool:
        try:
            with self._console():
                return True
        except psycopg.Error:
            return False

    def _console(self) -> psycopg.Connection:
        return psycopg.connect(self.url_of("pgbouncer"), autocommit=True, connect_timeout=1)


@contextmanager
def pooler(server: PostgresServer, mode: str) -> Iterator[Pooler]:
    """A running PgBouncer, gone afterwards; skips, or fails in CI, where there is none."""
    with tempfile.TemporaryDirectory(prefix="tondo-pgbouncer-") as folder:
        started = Pooler(Path(folder), server, mode)
        started.start()
        try:
            yield started
        finally:
            started.process.kill()
