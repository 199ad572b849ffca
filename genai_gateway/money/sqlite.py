"""A single-writer ledger backed by SQLite."""

from __future__ import annotations

import logging
import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tondo.genai_gateway.clock import MINUTE, SECOND, Clock
from tondo.genai_gateway.money.ledger import (
    Balance,
    Batch,
    BlockRequest,
    Grant,
    Ledger,
    LedgerEntry,
)

LEASE_DURATION = 15 * SECOND

_log = logging.getLogger("tondo.llm")
_RETENTION = 10 * MINUTE
_SCHEMA = """
CREATE TABLE IF NOT EXISTS account (
    account TEXT, unit TEXT, window INTEGER, bound INTEGER NOT NULL, settled INTEGER NOT NULL,
    PRIMARY KEY (account, unit, window)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS block (
    replica TEXT, account TEXT, unit TEXT, window INTEGER, amount INTEGER NOT NULL,
    PRIMARY KEY (replica, account, unit, window)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS open (
    replica TEXT, request TEXT, account TEXT, unit TEXT, window INTEGER, amount INTEGER NOT NULL
);
CREATE INDEX IF NOT EXISTS open_by_request ON open (replica, request);
CREATE TABLE IF NOT EXISTS abandoned (
    replica TEXT, request TEXT, account TEXT, unit TEXT, window INTEGER, amount INTEGER NOT NULL,
    at INTEGER
);
CREATE INDEX IF NOT EXISTS abandoned_by_request ON abandoned (request);
CREATE TABLE IF NOT EXISTS closed (request TEXT PRIMARY KEY, at INTEGER) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS replica (
    name TEXT PRIMARY KEY, batch INTEGER NOT NULL, seen INTEGER NOT NULL
) WITHOUT ROWID;
"""


class SqliteLedger(Ledger):
    """A SQLite ledger, in memory if ``path`` is None. Each operation is one transaction."""

    def __init__(self, clock: Clock, path: Path | None = None) -> None:
        self._clock = clock
        if path is not None:
            path.parent.mkdir(parents=True, exist_ok=True)
        self._db = sqlite3.connect(path or ":memory:", isolation_level=None)
        self._db.execute("PRAGMA journal_mode = WAL")
        self._db.execute("PRAGMA synchronous = FULL")
        self._db.executescript(_SCHEMA)

    def close(self) -> None:
        """Closes the database connection."""
        self._db.close()

    async def grant(self, replica: str, asks: Sequence[BlockRequest]) -> list[Grant]:
        with self._transaction() as now:
            self._record_heartbeat(replica, now)
            self._expire_stale_records(now)
            return [self._grant(replica, request) for request in asks]

    async def report(self, replica: str, batch: Batch) -> None:
        with self._transaction() as now:
            if not self._is_new_batch(replica, batch.number):
                return
            for request in batch.closed:
                self._close_request(replica, request, now)
            for entry in batch.spent:
                self._settle(entry, self._debit_block(replica, entry))
            for entry in batch.beyond:
                self._settle(entry, entry.amount)
            for entry in batch.returned:
                self._debit_block(replica, entry)
            self._record_reservations(replica, batch.opened)
            self._record_heartbeat(replica, now, batch.number)
            self._expire_stale_records(now)

    async def balances(self) -> list[Balance]:
        with self._transaction() as now:
            self._expire_stale_records(now)
        rows = self._db.execute(
            "SELECT account, unit, MAX(window), bound, settled, (SELECT COALESCE(SUM(amount), 0)"
            " FROM block b WHERE b.account = a.account AND b.unit = a.unit"
            " AND b.window = a.window) FROM account a GROUP BY account, unit ORDER BY 1, 2"
        )
        return [Balance(*row) for row in rows]

    def _grant(self, replica: str, request: BlockRequest) -> Grant:
        meter = request.meter
        key = (meter.account, meter.unit, request.window)
        self._db.execute(
            "INSERT INTO account VALUES (?, ?, ?, ?, 0)"
            " ON CONFLICT DO UPDATE SET bound = excluded.bound",
            (*key, meter.limit),
        )
        remaining = meter.limit - self._used(key)
        amount = min(request.want, remaining) if remaining >= request.need else 0
        if amount > 0:
            self._credit_block(replica, LedgerEntry(*key, amount))
        return Grant(max(amount, 0), remaining - max(amount, 0))

    def _used(self, key: tuple[str, str, int]) -> int:
        where = "WHERE account = ? AND unit = ? AND window = ?"
        (settled_amount,) = self._db.execute(f"SELECT settled FROM account {where}", key).fetchone()
        cursor = self._db.execute(f"SELECT COALESCE(SUM(amount), 0) FROM block {where}", key)
        return int(settled_amount) + int(cursor.fetchone()[0])

    def _credit_block(self, replica: str, entry: LedgerEntry) -> None:
        self._db.execute(
            "INSERT INTO block VALUES (?, ?, ?, ?, ?)"
            " ON CONFLICT DO UPDATE SET amount = amount + excluded.amount",
            (replica, entry.account, entry.unit, entry.window, entry.amount),
        )

    def _debit_block(self, replica: str, entry: LedgerEntry) -> int:
        """Deducts up to ``entry.amount`` from a replica's block. Returns the amount deducted."""
        key = (replica, entry.account, entry.unit, entry.window)
        where = "WHERE replica = ? AND account = ? AND unit = ? AND window = ?"
        row = self._db.execute(f"SELECT amount FROM block {where}", key).fetchone()
        amount = min(entry.amount, row[0] if row else 0)
        if amount < entry.amount:
            _log.error(
                "replica %s exceeded its granted quota by %s", replica, entry.amount - amount
            )
        self._db.execute(f"UPDATE block SET amount = amount - ? {where}", (amount, *key))
        self._db.execute(f"DELETE FROM block {where} AND amount = 0", key)
        return amount

    def _settle(self, entry: LedgerEntry, amount: int) -> None:
        self._db.execute(
            "UPDATE account SET settled = settled + ?"
            " WHERE account = ? AND unit = ? AND window = ?",
            (amount, entry.account, entry.unit, entry.window),
        )

    def _record_reservations(
        self, replica: str, reservations: dict[str, list[LedgerEntry]]
    ) -> None:
        rows = [
            (replica, request, entry.account, entry.unit, entry.window, entry.amount)
            for request, lines in reservations.items()
            for entry in lines
        ]
        self._db.executemany("INSERT INTO open VALUES (?, ?, ?, ?, ?, ?)", rows)

    def _close_request(self, replica: str, request: str, now: int) -> None:
        """Marks a request as finished and refunds any charge for an abandoned attempt."""
        key = (replica, request)
        self._db.execute("DELETE FROM open WHERE replica = ? AND request = ?", key)
        self._db.execute("INSERT OR REPLACE INTO closed VALUES (?, ?)", (request, now))
        abandoned_rows = self._db.execute(
            "SELECT replica, account, unit, window, amount FROM abandoned WHERE request = ?",
            (request,),
        ).fetchall()
        for owner, *entry_fields in abandoned_rows:
            entry = LedgerEntry(*entry_fields)
            self._settle(entry, -entry.amount)
            # The replica was not dead after all: it gets its block back.
            if owner == replica:
                self._credit_block(replica, entry)
        self._db.execute("DELETE FROM abandoned WHERE request = ?", (request,))

    def _expire_stale_records(self, now: int) -> None:
        """Charges dead replicas' open reservations in full and deletes expired rows."""
        dead_replicas = [
            name
            for (name,) in self._db.execute(
                # Only those with open requests: the table keeps every replica that ever ran.
                "SELECT name FROM replica WHERE seen < ? AND name IN (SELECT replica FROM open)",
                (now - LEASE_DURATION,),
            )
        ]
        for replica in dead_replicas:
            self._abandon_reservations(replica, now)
        for table in ("closed", "abandoned"):
            self._db.execute(f"DELETE FROM {table} WHERE at < ?", (now - _RETENTION,))
        for table in ("account", "block"):
            self._db.execute(
                f"DELETE FROM {table} WHERE unit <> 'usd' AND window < ?", (now - _RETENTION,)
            )

    def _abandon_reservations(self, replica: str, now: int) -> None:
        rows = self._db.execute(
            "SELECT request, account, unit, window, amount FROM open WHERE replica = ?", (replica,)
        ).fetchall()
        for request, *entry_fields in rows:
            entry = LedgerEntry(*entry_fields)
            amount = self._debit_block(replica, entry)
            if self._is_request_closed(request):
                continue
            self._settle(entry, amount)
            self._db.execute(
                "INSERT INTO abandoned VALUES (?, ?, ?, ?, ?, ?, ?)",
                (replica, request, entry.account, entry.unit, entry.window, amount, now),
            )
        self._db.execute("DELETE FROM open WHERE replica = ?", (replica,))

    def _is_request_closed(self, request: str) -> bool:
        row = self._db.execute("SELECT 1 FROM closed WHERE request = ?", (request,)).fetchone()
        return row is not None

    def _is_new_batch(self, replica: str, batch_number: int) -> bool:
        row = self._db.execute("SELECT batch FROM replica WHERE name = ?", (replica,)).fetchone()
        return row is None or batch_number > row[0]

    def _record_heartbeat(self, replica: str, now: int, batch: int = 0) -> None:
        self._db.execute(
            "INSERT INTO replica VALUES (?, ?, ?) ON CONFLICT DO UPDATE SET"
            " seen = excluded.seen, batch = MAX(batch, excluded.batch)",
            (replica, batch, now),
        )

    @contextmanager
    def _transaction(self) -> Iterator[int]:
        """Opens a write transaction and yields the current timestamp."""
        self._db.execute("BEGIN IMMEDIATE")
        try:
            yield self._clock.now()
        except BaseException:
            self._db.execute("ROLLBACK")
            raise
        self._db.execute("COMMIT")
