"""The ledger's tables and rules, in SQL that both SQLite and PostgreSQL can run."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import Any, Protocol

from tondo.genai_gateway.clock import MINUTE, SECOND
from tondo.genai_gateway.money.ledger import Balance, Batch, BlockRequest, Grant, LedgerEntry

LEASE_DURATION = 15 * SECOND

_log = logging.getLogger("tondo.llm")
_RETENTION = 10 * MINUTE
SCHEMA = """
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


class Statements(Protocol):
    """A database connection that takes ``?`` as its placeholder."""

    def execute(self, sql: str, values: Sequence[Any] = (), /) -> Any:
        """Runs a statement, and returns its cursor."""
        ...

    def executemany(self, sql: str, rows: Sequence[Sequence[Any]], /) -> object:
        """Runs a statement once for each row."""
        ...


class LedgerTransaction:
    """The operations of a ``Ledger`` at ``now``, in a transaction that excludes all others."""

    def __init__(self, db: Statements, now: int) -> None:
        self._db, self._now = db, now

    def grant(self, replica: str, asks: Sequence[BlockRequest]) -> list[Grant]:
        """Allocates quota to a replica. Returns one grant per request, in order."""
        self._record_heartbeat(replica, self._now)
        self._expire_stale_records(self._now)
        return [self._grant(replica, request) for request in asks]

    def report(self, replica: str, batch: Batch) -> None:
        """Records a replica's usage report, unless it is a duplicate."""
        if not self._is_new_batch(replica, batch.number):
            return
        if batch.closed:
            self._close_requests(replica, batch.closed, self._now)
        for entry in batch.spent:
            self._settle(entry, self._debit_block(replica, entry))
        for entry in batch.beyond:
            self._settle(entry, entry.amount)
        for entry in batch.returned:
            self._debit_block(replica, entry)
        self._record_reservations(replica, batch.opened)
        self._record_heartbeat(replica, self._now, batch.number)
        self._expire_stale_records(self._now)

    def balances(self) -> list[Balance]:
        """Returns the latest balance for each account and unit."""
        self._expire_stale_records(self._now)
        is_same = "b.account = a.account AND b.unit = a.unit"
        rows = self._db.execute(
            "SELECT account, unit, window, bound, settled, (SELECT COALESCE(SUM(amount), 0)"
            f" FROM block b WHERE {is_same} AND b.window = a.window) FROM account a"
            f" WHERE window = (SELECT MAX(window) FROM account b WHERE {is_same})"
        )
        return [Balance(*row) for row in sorted(rows)]

    def _grant(self, replica: str, request: BlockRequest) -> Grant:
        meter = request.meter
        key = (meter.account, meter.unit, request.window)
        self._db.execute(
            "INSERT INTO account VALUES (?, ?, ?, ?, 0)"
            " ON CONFLICT (account, unit, window) DO UPDATE SET bound = excluded.bound",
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
            " ON CONFLICT (replica, account, unit, window)"
            " DO UPDATE SET amount = block.amount + excluded.amount",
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

    def _close_requests(self, replica: str, requests: Sequence[str], now: int) -> None:
        """Marks requests as finished, without a round trip for each."""
        self._db.executemany(
            "DELETE FROM open WHERE replica = ? AND request = ?",
            [(replica, request) for request in requests],
        )
        self._db.executemany(
            "INSERT INTO closed VALUES (?, ?) ON CONFLICT (request) DO UPDATE SET at = excluded.at",
            [(request, now) for request in requests],
        )
        for (request,) in self._db.execute(
            "SELECT DISTINCT request FROM abandoned a"
            " WHERE EXISTS (SELECT 1 FROM closed c WHERE c.request = a.request)"
        ).fetchall():
            self._refund(replica, request)

    def _refund(self, replica: str, request: str) -> None:
        """Refunds the charge for abandoned attempts at a request that ``replica`` has finished."""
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
            "INSERT INTO replica VALUES (?, ?, ?) ON CONFLICT (name) DO UPDATE SET"
            " seen = excluded.seen, batch = COALESCE(NULLIF(excluded.batch, 0), replica.batch)",
            (replica, batch, now),
        )
