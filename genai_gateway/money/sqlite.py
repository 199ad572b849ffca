"""A single-writer ledger backed by SQLite."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from tondo.genai_gateway.clock import Clock
from tondo.genai_gateway.money.ledger import (
    Balance,
    Batch,
    BlockRequest,
    Grant,
    Ledger,
    LedgerEntry,
)
from tondo.genai_gateway.money.sql import SCHEMA, LedgerTransaction

_RESTORED_SQL = "CREATE TABLE IF NOT EXISTS restored (account TEXT, window INTEGER, amount INTEGER)"


class SqliteLedger(Ledger):
    """A SQLite ledger, in memory if ``path`` is None. Each operation is one transaction."""

    def __init__(self, clock: Clock, path: Path | None = None) -> None:
        self._clock = clock
        if path is not None:
            path.parent.mkdir(parents=True, exist_ok=True)
        self._db = sqlite3.connect(path or ":memory:", isolation_level=None)
        self._db.execute("PRAGMA journal_mode = WAL")
        self._db.execute("PRAGMA synchronous = FULL")
        self._db.executescript(SCHEMA + _RESTORED_SQL)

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

    def mark_restored(self, entries: Sequence[LedgerEntry]) -> None:
        """Notes spending that was first booked in another ledger, which must not get it back."""
        rows = [(entry.account, entry.window, entry.amount) for entry in entries]
        with self._transaction():
            self._db.executemany("INSERT INTO restored VALUES (?, ?, ?)", rows)

    async def own_budgets(self) -> list[Balance]:
        """Returns the balances of the budgets, without the spending that was restored."""
        budgets = [balance for balance in await self.balances() if balance.unit == "usd"]
        rows = self._db.execute("SELECT account, window, SUM(amount) FROM restored GROUP BY 1, 2")
        restored = {(account, window): amount for account, window, amount in rows}
        return [
            replace(b, settled=max(b.settled - restored.get((b.account, b.window), 0), 0))
            for b in budgets
        ]

    @contextmanager
    def _transaction(self) -> Iterator[LedgerTransaction]:
        self._db.execute("BEGIN IMMEDIATE")
        try:
            yield LedgerTransaction(self._db, self._clock.now())
        except BaseException:
            self._db.execute("ROLLBACK")
            raise
        self._db.execute("COMMIT")
