"""A PostgreSQL of the tests' own."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil
import psycopg

from tests.servers.process import ServerProcess, missing
from tests.support.ports import free_port

_START_SECONDS = 60
_OWNER = "postgres"


class PostgresServer:
    """A PostgreSQL without a password; its data outlive ``kill``."""

    def __init__(self, folder: Path, address: str = "127.0.0.1", standby_of: str = "") -> None:
        programs = _programs()
        self.address, self.port = address, free_port()
        self._data = folder / "data"
        self._prefix = as_owner(folder)
        create = ["initdb", "--auth=trust", "--encoding=UTF8", "--locale=C.UTF-8", "-Utondo"]
        if standby_of:
            create = ["pg_basebackup", "--write-recovery-conf", "-cfast", f"-d{standby_of}"]
        subprocess.run(
            [*self._prefix, str(programs / create[0]), *create[1:], f"--pgdata={self._data}"],
            check=True, capture_output=True, cwd=folder,
        )  # fmt: skip
        with (self._data / "pg_hba.conf").open("a") as rules:
            rules.write("host all all samenet trust\nhost replication all samenet trust\n")
        self.process = ServerProcess(
            [
                *self._prefix, str(programs / "postgres"), "-D", str(self._data),
                "-p", str(self.port), "-c", f"listen_addresses={address}",
                "-c", "unix_socket_directories=", "-c", "max_connections=200",
                "-c", "wal_level=logical",
            ],
            folder / "postgres.log",
            folder,
        )  # fmt: skip

    @property
    def url(self) -> str:
        """The address of the database that is always there."""
        return self.url_of("postgres")

    def url_of(self, database: str) -> str:
        """The address of a database."""
        return f"postgresql://tondo@{self.address}:{self.port}/{database}"

    def database(self, name: str) -> str:
        """Creates an empty database and returns its address."""
        with psycopg.connect(self.url, autocommit=True) as connection:
            connection.execute(f'CREATE DATABASE "{name}"')
        return self.url_of(name)

    def start(self) -> None:
        """Starts it, with the data that it had."""
        (self._data / "postmaster.pid").unlink(missing_ok=True)
        self.process.start(self._is_ready, _START_SECONDS)

    def kill(self) -> None:
        """Kills the server with its backends, which would otherwise answer a little longer."""
        pid = int((self._data / "postmaster.pid").read_text().split()[0])
        backends = psutil.Process(pid).children()
        self.process.kill()
        for backend in backends:
            with suppress(psutil.NoSuchProcess):
                backend.kill()

    def _is_ready(self) -> bool:
        try:
            with psycopg.connect(self.url, connect_timeout=1):
                return True
        except psycopg.Error:
            return False


def dump(url: str, *options: str) -> str:
    """The output of ``pg_dump`` as plain SQL, without comments or psql commands."""
    command = [str(_programs() / "pg_dump"), "--no-owner", "--inserts", *options, url]
    lines = subprocess.check_output(command, encoding="utf-8").splitlines(keepends=True)
    return "".join(line for line in lines if not line.startswith(("--", "\\", "\n")))


def _programs() -> Path:
    """The folder of the newest PostgreSQL; Debian does not put it on the path."""
    found = shutil.which("postgres")
    folders = [Path(found).resolve().parent] if found else []
    folders += sorted(Path("/usr/lib/postgresql").glob("*/bin"), key=lambda p: int(p.parent.name))
    if not folders:
        missing("postgres", "apt-get install postgresql")
    return folders[-1]


def as_owner(folder: Path) -> list[str]:
    """PostgreSQL refuses to run as root: then its package's own user does it."""
    if os.geteuid() != 0:
        return []
    shutil.chown(folder, _OWNER, _OWNER)
    return ["setpriv", "--reuid", _OWNER, "--regid", _OWNER, "--clear-groups",
            "--pdeathsig", "KILL"]  # fmt: skip


@contextmanager
def postgres_server(address: str = "127.0.0.1") -> Iterator[PostgresServer]:
    """A running PostgreSQL, gone afterwards; skips, or fails in CI, where there is none."""
    with tempfile.TemporaryDirectory(prefix="tondo-postgres-") as folder:
        server = PostgresServer(Path(folder), address)
        server.start()
        try:
            yield server
        finally:
            server.process.kill()
