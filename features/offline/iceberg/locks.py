"""Coordinates concurrent reads, writes, rewrites and erasures of lake tables.

Writers share a lock that an erasure takes exclusively, because it cannot distinguish staged files
from files orphaned by a crash. A rewrite blocks other rewrites but not appends. Readers lock their
snapshot to prevent it from expiring.

A SQLite catalog uses file locks, and a PostgreSQL catalog uses advisory locks. Both are released
when the process exits.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from hashlib import blake2b
from pathlib import Path

from sqlalchemy import Connection, NullPool, create_engine, func, select, text
from sqlalchemy.exc import DBAPIError

from tondo.features.errors import Conflict, TablePaused
from tondo.features.system.file_locks import file_lock

_HINT = "Try again when that operation has finished."
_SESSION_SETTINGS = """
SET LOCAL idle_in_transaction_session_timeout = 0;
SET LOCAL tcp_keepalives_idle = 20;
SET LOCAL tcp_keepalives_interval = 10;
SET LOCAL tcp_keepalives_count = 3;
"""
"""Allows locks to be held for hours, but detects a dead client within a minute."""


class TableLocks(ABC):
    """Base class for a lake's inter-process table locks."""

    @abstractmethod
    def _acquire(
        self, name: str, *, exclusive: bool, conflict: Conflict | None = None
    ) -> AbstractContextManager[None]:
        """Acquires a shared or exclusive lock.

        If the lock is taken, raises ``conflict``, or blocks if there is none.
        """

    @abstractmethod
    def _find_unlocked(self, names: Collection[str]) -> set[str]:
        """Returns the subset of the named locks that no process holds."""

    def write_lock(self, name: str) -> AbstractContextManager[None]:
        """Takes a shared write lock. Raises TablePaused if an erasure is in progress."""
        conflict = TablePaused(f"rows are being erased from {name}", _HINT)
        return self._acquire(name, exclusive=False, conflict=conflict)

    def erase_lock(self, name: str) -> AbstractContextManager[None]:
        """Takes an exclusive lock. Raises Conflict if a write is in progress."""
        conflict = Conflict(f"another process is writing to {name}", _HINT)
        return self._acquire(name, exclusive=True, conflict=conflict)

    @contextmanager
    def rewrite_lock(self, name: str, *, patient: bool = False) -> Iterator[None]:
        """Acquires a table's rewrite lock.

        If another process holds the lock, raises Conflict, or blocks if ``patient`` is true.
        """
        busy = Conflict(f"another process is rewriting files in table {name}", _HINT)
        with (
            self.write_lock(name),
            self._acquire(f"{name}@rewriting", exclusive=True, conflict=None if patient else busy),
        ):
            yield

    @contextmanager
    def reading(self, name: str, snapshot: int) -> Iterator[None]:
        """Pins a table snapshot so that it cannot expire while it is being read."""
        with ExitStack() as stack:
            with self._acquire(f"{name}@letting-go", exclusive=False):
                stack.enter_context(self._acquire(f"{name}@{snapshot}", exclusive=False))
            yield

    def relocation_lock(self) -> AbstractContextManager[None]:
        """Blocks other processes from opening a moved lake until its paths are updated."""
        return self._acquire("@relocating", exclusive=True)

    @contextmanager
    def lock_for_expiry(self, name: str, snapshots: Collection[int]) -> Iterator[frozenset[int]]:
        """Yields the snapshots that have no reader, and blocks new readers until exit."""
        with self._acquire(f"{name}@letting-go", exclusive=True):
            snapshot_by_lock = {f"{name}@{snapshot}": snapshot for snapshot in snapshots}
            yield frozenset(
                snapshot_by_lock[lock_name] for lock_name in self._find_unlocked(snapshot_by_lock)
            )


class FileLocks(TableLocks):
    """Implements table locks with ``flock`` in a shared directory."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    @contextmanager
    def _acquire(
        self, name: str, *, exclusive: bool, conflict: Conflict | None = None
    ) -> Iterator[None]:
        self._folder.mkdir(exist_ok=True)
        with file_lock(self._folder / name, shared=not exclusive, mode=0o644, busy=conflict):
            yield

    def _find_unlocked(self, names: Collection[str]) -> set[str]:
        files = {path.name for path in self._folder.iterdir()} & set(names)
        return set(names) - {name for name in files if not self._try_remove(name)}

    def _try_remove(self, name: str) -> bool:
        """Deletes a lock file if it is unlocked. Returns True on success."""
        with suppress(BlockingIOError), file_lock(self._folder / name, wait=False, create=False):
            (self._folder / name).unlink()
            return True
        return False


class DatabaseLocks(TableLocks):
    """PostgreSQL advisory locks, each held by a separate transaction.

    Poolers such as PgBouncer may lend a session to others, but not within a transaction.
    """

    def __init__(self, uri: str) -> None:
        self._engine = create_engine(uri, poolclass=NullPool)

    @contextmanager
    def _acquire(
        self, name: str, *, exclusive: bool, conflict: Conflict | None = None
    ) -> Iterator[None]:
        lock_function = (
            f"pg_{'try_' if conflict else ''}advisory_xact_lock{'' if exclusive else '_shared'}"
        )
        with self._transaction() as connection:
            connection.execute(text(_SESSION_SETTINGS))
            is_acquired = connection.execute(
                select(getattr(func, lock_function)(_lock_id(name)))
            ).scalar()
            if conflict and not is_acquired:
                raise conflict
            yield

    def _find_unlocked(self, names: Collection[str]) -> set[str]:
        name_by_lock_id = {_lock_id(name): name for name in names}
        query = text(
            "SELECT number FROM unnest(CAST(:numbers AS bigint[])) AS number WHERE CASE"
            " WHEN pg_try_advisory_lock(number) THEN pg_advisory_unlock(number) ELSE false END"
        )
        with self._transaction() as connection:
            unlocked_ids = connection.execute(query, {"numbers": list(name_by_lock_id)}).scalars()
            return {name_by_lock_id[lock_id] for lock_id in unlocked_ids}

    @contextmanager
    def _transaction(self) -> Iterator[Connection]:
        connection = self._engine.connect()
        try:
            yield connection
        finally:
            with suppress(DBAPIError):  # a server that has gone away holds no lock
                connection.close()


def _lock_id(name: str) -> int:
    """Hashes a lock name to the integer id that PostgreSQL requires."""
    return int.from_bytes(blake2b(name.encode(), digest_size=8).digest(), "big", signed=True)
