"""A ledger beside a reference model of its accounts."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from tests.support.genai_gateway.clock import ManualClock
from tondo.genai_gateway.errors import Limited, OutOfBudget
from tondo.genai_gateway.money.allowance import Allowance, Reservation
from tondo.genai_gateway.money.ledger import Balance, Batch, BlockRequest, Grant, Ledger, Meter
from tondo.genai_gateway.money.sql import LEASE_DURATION
from tondo.genai_gateway.money.sqlite import SqliteLedger

BUDGET = Meter("project p", "usd", 1_000)
TOKENS = Meter("key k", "tokens", 300)
REQUESTS = Meter("key k", "requests", 40)
OpenLedger = Callable[[ManualClock, Path | None], Ledger]


class Both:
    """Asks a ledger on a server and one in SQLite, and fails where their answers differ."""

    def __init__(self, clock: ManualClock, server: Ledger) -> None:
        self.sqlite = SqliteLedger(clock)
        self.server = server

    async def grant(self, replica: str, asks: Sequence[BlockRequest]) -> list[Grant]:
        """The same grants from both."""
        granted = await self.server.grant(replica, asks)
        assert granted == await self.sqlite.grant(replica, asks)
        return granted

    async def report(self, replica: str, batch: Batch) -> None:
        """Booked by both."""
        await self.server.report(replica, batch)
        await self.sqlite.report(replica, batch)

    async def balances(self) -> list[Balance]:
        """The same balances in both."""
        balances = await self.server.balances()
        assert balances == await self.sqlite.balances()
        return balances


class World:
    """Replicas that reserve, settle, report, die and come back, in a random order. In half of the
    worlds requests may turn out dearer than what was set aside for them.
    """

    def __init__(
        self, seed: int, path: Path | None = None, ledger: OpenLedger = SqliteLedger
    ) -> None:
        self.chance = random.Random(seed)
        self.clock = ManualClock()
        self.path = path
        self.ledger: Any = ledger(self.clock, path)
        self.names = iter(range(10_000))
        self.replicas = [self.replica() for _ in range(3)]
        self.under_way: list[tuple[Allowance, Reservation]] = []
        self.dearer = 30 * self.chance.randint(0, 1)
        self.beyond: Counter[str] = Counter()

    def replica(self) -> Allowance:
        """A new replica under a name of its own."""
        return Allowance(self.ledger, f"r{next(self.names)}", self.clock)

    async def step(self) -> None:
        """One thing happens."""
        what = self.chance.choice(
            ["reserve"] * 5 + ["settle"] * 4 + ["flush"] * 3 + ["die", "wait", "pause", "restart"]
        )
        await getattr(self, what)()
        await self.check()

    async def check(self) -> None:
        """The invariant holds."""
        await check(self.ledger, self.beyond)

    async def reserve(self) -> None:
        """Several requests at once."""
        needs = {
            BUDGET: self.chance.randint(0, 90),
            TOKENS: self.chance.randint(1, 60),
            REQUESTS: 1,
        }
        who = self.chance.choice(self.replicas)
        ids = [f"q{next(self.names)}" for _ in range(self.chance.randint(1, 4))]
        done = await asyncio.gather(
            *(who.reserve(id_, needs) for id_ in ids), return_exceptions=True
        )
        for result in done:
            if isinstance(result, Reservation):
                self.under_way.append((who, result))
            else:
                assert isinstance(result, (Limited, OutOfBudget))

    async def settle(self) -> None:
        """A request ends, sometimes dearer than was thought, sometimes told twice."""
        if not self.under_way:
            return
        who, reservation = self.under_way.pop(self.chance.randrange(len(self.under_way)))
        if who not in self.replicas:
            return
        spent: Any = {"requests": 1}
        for meter, _, need in reservation.held[:2]:
            spent[meter.unit] = self.chance.randint(0, need + self.dearer)
            self.beyond[meter.unit] += max(0, spent[meter.unit] - need)
        who.settle(reservation, spent)
        if self.chance.random() < 0.2:
            who.settle(reservation, spent)

    async def flush(self) -> None:
        """A replica reports; sometimes the answer is lost and it reports again."""
        who = self.chance.choice(self.replicas)
        if self.chance.random() < 0.3:
            who._pending_batch = who._pending_batch or who._build_batch()
            if who._pending_batch is not None:
                await self.ledger.report(who._replica, who._pending_batch)
        await who.flush()

    async def die(self) -> None:
        """A replica is gone with all it knew; another takes its place."""
        self.replicas.remove(self.chance.choice(self.replicas))
        self.replicas.append(self.replica())

    async def wait(self) -> None:
        """A little time passes."""
        self.clock.advance(self.chance.choice([0.1, 1, 3]))

    async def pause(self) -> None:
        """So much time passes that the ledger gives up everybody for dead."""
        self.clock.advance(LEASE_DURATION / 1e6 + self.chance.choice([1, 50]))

    async def restart(self) -> None:
        """The ledger itself starts again from its file."""
        if self.path is not None:
            self.ledger.close()
            self.ledger = SqliteLedger(self.clock, self.path)
            for replica in self.replicas:
                replica._ledger = self.ledger


async def check(ledger: Ledger, beyond: Counter[str]) -> None:
    """The invariant. ``beyond`` is what was spent of each unit beyond what was set aside."""
    for balance in await ledger.balances():
        assert balance.settled >= 0
        assert balance.held >= 0
        assert balance.settled + balance.held <= balance.limit + beyond[balance.unit], balance
