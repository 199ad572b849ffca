"""The interface of the ledger, which tracks the remaining quota for every limit.

Amounts are integers: nano-dollars, requests or tokens. The ledger grants *blocks* to replicas. A
replica spends its blocks without further calls, and reports what it spent. A block counts as used
until it is returned, so

    settled + held by replicas ≤ limit

holds at all times, even if replicas crash. There is one exception: cost that a provider reports
above the reservation is charged although it exceeds the limit, and then nothing more is granted.
The block of a dead replica stays held until its window ends, because it may have been spent.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import lru_cache
from typing import Literal, Protocol

from tondo.genai_gateway.clock import MINUTE, SECOND

Unit = Literal["usd", "requests", "tokens"]
_DAY = 86_400 * SECOND


@lru_cache(maxsize=64)
def _month_start(day: int) -> int:
    """Returns the start of the month (UTC µs) that contains a day, counted from 1970."""
    moment = datetime.fromtimestamp(day * 86_400, UTC)
    return round(datetime(moment.year, moment.month, 1, tzinfo=UTC).timestamp()) * SECOND


@dataclass(frozen=True, slots=True)
class Meter:
    """One limit of one account: money per calendar month (UTC), requests or tokens per minute."""

    account: str
    unit: Unit
    limit: int

    def window(self, now: int) -> int:
        """The start of the window that contains a time (UTC µs)."""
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
    """A request for a block of at least ``need``, preferably ``want``."""

    meter: Meter
    window: int
    need: int
    want: int


@dataclass(frozen=True, slots=True)
class Grant:
    """A granted block: its amount (0 if less than ``need`` was left), and what is left after it."""

    amount: int
    left: int


@dataclass(frozen=True, slots=True)
class Line:
    """An amount on one account in one window."""

    account: str
    unit: Unit
    window: int
    amount: int


@dataclass(slots=True)
class Batch:
    """A replica's report; ``number`` counts its batches, so that none is recorded twice.

    ``spent`` and ``returned`` are deducted from its blocks, ``beyond`` was spent without a block.
    ``opened`` has the reservations of requests in progress, ``closed`` the ids of finished ones.
    """

    number: int
    spent: list[Line] = field(default_factory=list)
    returned: list[Line] = field(default_factory=list)
    opened: dict[str, list[Line]] = field(default_factory=dict)
    closed: list[str] = field(default_factory=list)
    beyond: list[Line] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Balance:
    """The balance of an account in a window."""

    account: str
    unit: Unit
    window: int
    limit: int
    settled: int
    held: int


class Ledger(Protocol):
    """Grants blocks and records what was spent."""

    async def grant(self, replica: str, asks: Sequence[BlockRequest]) -> list[Grant]:
        """One grant for each request, in order."""
        ...

    async def report(self, replica: str, batch: Batch) -> None:
        """Records a batch; a repeated batch changes nothing."""
        ...

    async def balances(self) -> list[Balance]:
        """The balance of every account in its newest windows."""
        ...
