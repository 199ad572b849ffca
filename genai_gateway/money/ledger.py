"""The interface for the usage ledger, which tracks the remaining quota for every limit.

Amounts are integers: nano-dollars, requests or tokens. The ledger grants *blocks* of quota to
replicas, which spend them locally and then report their usage. A block counts as used until it is
returned, so settled usage plus outstanding blocks never exceeds the limit, even if replicas crash.

The one exception is when a provider reports a higher cost than was reserved. That cost is charged
even if it exceeds the limit, after which no more quota is granted. A dead replica's block stays
reserved until its window ends, because it may have been spent.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import lru_cache
from typing import Literal, Protocol

from tondo.genai_gateway.clock import MINUTE, SECOND

Unit = Literal["usd", "requests", "tokens"]
_DAY = 86_400 * SECOND


@lru_cache(maxsize=64)
def _month_start(day: int) -> int:
    """Returns the start of the month (UTC µs) for ``day``, in days since the Unix epoch."""
    date = datetime.fromtimestamp(day * 86_400, UTC)
    return round(datetime(date.year, date.month, 1, tzinfo=UTC).timestamp()) * SECOND


@dataclass(frozen=True, slots=True)
class Meter:
    """An account's limit: cost per UTC calendar month, or requests or tokens per minute."""

    account: str
    unit: Unit
    limit: int

    def window(self, now: int) -> int:
        """Returns the start of the window that contains ``now`` (UTC µs)."""
        if self.unit != "usd":
            return now - now % MINUTE
        return _month_start(now // _DAY)

    def window_end(self, now: int) -> int:
        """Returns the end of the window that contains ``now`` (UTC µs)."""
        start = self.window(now)
        if self.unit != "usd":
            return start + MINUTE
        return self.window(start + 32 * _DAY)


@dataclass(frozen=True, slots=True)
class BlockRequest:
    """A request for quota. ``need`` is the minimum amount and ``want`` the preferred amount."""

    meter: Meter
    window: int
    need: int
    want: int


@dataclass(frozen=True, slots=True)
class Grant:
    """The quota granted and the account's remaining quota. ``amount`` is 0 if denied."""

    amount: int
    left: int


@dataclass(frozen=True, slots=True)
class LedgerEntry:
    """A ledger entry: an amount for one account, unit and time window."""

    account: str
    unit: Unit
    window: int
    amount: int


@dataclass(slots=True)
class Batch:
    """A usage report from a replica to the ledger.

    Attributes:
        number: A sequence number, used to deduplicate retries.
        spent: Usage to deduct from the replica's quota blocks.
        returned: Unused quota that the replica releases.
        opened: The reservations of in-flight requests, by request ID.
        closed: The IDs of finished requests.
        beyond: Usage in excess of the replica's quota blocks.
    """

    number: int
    spent: list[LedgerEntry] = field(default_factory=list)
    returned: list[LedgerEntry] = field(default_factory=list)
    opened: dict[str, list[LedgerEntry]] = field(default_factory=dict)
    closed: list[str] = field(default_factory=list)
    beyond: list[LedgerEntry] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Balance:
    """An account's limit, settled usage and reserved quota for one time window."""

    account: str
    unit: Unit
    window: int
    limit: int
    settled: int
    held: int


class Ledger(Protocol):
    """Allocates quota blocks to gateway replicas and records their usage."""

    async def grant(self, replica: str, asks: Sequence[BlockRequest]) -> list[Grant]:
        """Allocates quota to a replica. Returns one grant per request, in order."""
        ...

    async def report(self, replica: str, batch: Batch) -> None:
        """Records a replica's usage report. Duplicate batches are ignored."""
        ...

    async def balances(self) -> list[Balance]:
        """Returns the latest balance for each account and unit."""
        ...


class ServerLedger(Ledger, Protocol):
    """A ledger on a server, which replicas of several clusters can use at once."""

    async def carry_over(self, balances: Sequence[Balance]) -> None:
        """Adds the settled usage of an earlier ledger, as far as it has not been added before."""
        ...

    async def close(self) -> None:
        """Closes the connections."""
        ...


async def missing_spending(
    ledger: Ledger, spending: Mapping[Meter, int], now: int
) -> list[LedgerEntry]:
    """Opens these accounts, and returns by how much each falls short of its ``spending``."""
    await ledger.grant("restore", [BlockRequest(m, m.window(now), 0, 0) for m in spending])
    settled = {(b.account, b.unit, b.window): b.settled for b in await ledger.balances()}
    amounts = {(m.account, m.unit, m.window(now)): amount for m, amount in spending.items()}
    return [
        LedgerEntry(*key, amount - settled[key])
        for key, amount in amounts.items()
        if amount > settled.get(key, amount)
    ]


async def book_missing(
    ledger: Ledger, spending: Mapping[Meter, int], missing: list[LedgerEntry]
) -> None:
    """Books the result of ``missing_spending``. Two callers that found the same book it once."""
    digest = hashlib.sha256(repr((spending, missing)).encode()).hexdigest()[:16]
    await ledger.report(f"restore-{digest}", Batch(1, beyond=missing))
