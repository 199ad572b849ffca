"""The gateway's ledger in the state database, for a cluster without Redis."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import cache
from itertools import count
from typing import Any

from tondo.app.installation.postgres_connection import PostgresConnection
from tondo.app.installation.postgres_shared import SharedSchema
from tondo.app.installation.settings import StateSettings
from tondo.genai_gateway.clock import Clock
from tondo.genai_gateway.money.ledger import Balance, Batch, BlockRequest, Grant, ServerLedger
from tondo.genai_gateway.money.sql import SCHEMA, LedgerTransaction

_TABLES_SQL = f"""
{SCHEMA.replace("INTEGER", "BIGINT").replace(" WITHOUT ROWID", "")}
ALTER TABLE account ADD carried BIGINT NOT NULL DEFAULT 0;
CREATE INDEX ON closed (at);
"""
# Transactions run one at a time, as in SQLite. The timeout frees the lock of a lost machine.
_LOCK_SQL = b"""
SELECT set_config('idle_in_transaction_session_timeout', '3s', true),
    pg_advisory_xact_lock(hashtext('tondo_llm_ledger'), 1),
    (extract(epoch FROM clock_timestamp()) * 1e6)::bigint
"""
_CARRY_OVER_SQL = """
INSERT INTO account VALUES (?, ?, ?, ?, ?, ?) ON CONFLICT (account, unit, window) DO UPDATE
SET settled = account.settled + excluded.carried - account.carried, carried = excluded.carried
WHERE excluded.carried > account.carried
"""


class PostgresLedger(ServerLedger):
    """A ledger that replicas use directly. It defaults to the server's clock to avoid skew."""

    def __init__(self, settings: StateSettings, clock: Clock | None = None) -> None:
        self._schema = SharedSchema(settings, "tondo_llm_ledger", _translate(_TABLES_SQL).decode())
        self._clock = clock
        self._thread = ThreadPoolExecutor(1, "tondo:ledger")

    async def grant(self, replica: str, asks: Sequence[BlockRequest]) -> list[Grant]:
        return await self._run(lambda db, now: LedgerTransaction(db, now).grant(replica, asks))

    async def report(self, replica: str, batch: Batch) -> None:
        await self._run(lambda db, now: LedgerTransaction(db, now).report(replica, batch))

    async def balances(self) -> list[Balance]:
        return await self._run(lambda db, now: LedgerTransaction(db, now).balances())

    async def carry_over(self, balances: Sequence[Balance]) -> None:
        rows = [(b.account, b.unit, b.window, b.limit, b.settled, b.settled) for b in balances]
        await self._run(lambda db, _: db.executemany(_CARRY_OVER_SQL, rows))

    async def close(self) -> None:
        await asyncio.wrap_future(self._thread.submit(self._schema.close))
        self._thread.shutdown()

    async def _run[Result](self, operation: Callable[[_Statements, int], Result]) -> Result:
        def run_locked() -> Result:
            with self._schema.transaction() as db:
                ((*_, now),) = db.execute(_LOCK_SQL)
                return operation(_Statements(db), self._clock.now() if self._clock else now)

        return await asyncio.wrap_future(self._thread.submit(run_locked))


@dataclass(frozen=True, slots=True)
class _Statements:
    """Runs statements that were written for SQLite."""

    db: PostgresConnection

    def execute(self, sql: str, values: Sequence[Any] = (), /) -> Any:
        return self.db.execute(_translate(sql), values)

    def executemany(self, sql: str, rows: Sequence[Sequence[Any]], /) -> None:
        if rows:
            self.db.cursor().executemany(_translate(sql), rows)


@cache
def _translate(sql: str) -> bytes:
    """Numbers the placeholders, and quotes the one column name that PostgreSQL reserves."""
    numbers = count(1)
    return re.sub(r"\?", lambda _: f"${next(numbers)}", sql.replace("window", '"window"')).encode()
