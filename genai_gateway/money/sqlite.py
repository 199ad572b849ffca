"""A single-writer ledger backed by SQLite."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tondo.genai_gateway.clock import Clock
from tondo.genai_gateway.money.ledger import Balance, Batch, BlockRequest, Grant, Ledger
from tondo.genai_gateway.money.sql import SCHEMA, LedgerTransaction


class SqliteLedger(Ledger):
    """A SQLite ledger, in memory if ``path`` is None. Each operation is one transaction."""

    def __init__(self, clock: Clock, path: Path | None = None) -> None:
        self._clock = clock
        if path is not None:
            path.parent.mkdir(parents=True, exist_ok=True)
        self._db = sqlite3.connect(path or ":memory:", isolation_level=None)
        self._db.execute("PRAGMA journal_mode = WAL")
        self._db.execute("PRAGMA synchronous = FULL")
        self._db.executescript(SCHEMA)

    def close(self) -> None:
        """Closes the database connection."""
        self._db.close()

    async def grant(self, replica: str, asks: Sequence[BlockRequest]) -> list[Grant]:
        with self._transaction() as transaction:
            return transaction.grant(replica, asks)

    async def report(self, replica: str, batch: Batch) -> None:
        with self._transaction() as transaction:
            transaction.report(replica, batch)

    async def balances(self) -> list[Balance]:
        with self._transaction() as transaction:
            return transaction.balances()

    @contextmanager
    def _transaction(self) -> Iterator[LedgerTransaction]:
        self._db.execute("BEGIN IMMEDIATE")
        try:
            yield LedgerTransaction(self._db, self._clock.now())
        except BaseException:
            self._db.execute("ROLLBACK")
            raise
        self._db.execute("COMMIT")
