"""Blocks of the ledger that a replica was given: none is lost, whatever becomes of the request."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import pytest

from tests.support.genai_gateway.clock import ManualClock
from tondo.genai_gateway.errors import GatewayError, Limited
from tondo.genai_gateway.money.allowance import Allowance
from tondo.genai_gateway.money.ledger import Batch, BlockRequest, Grant, Meter
from tondo.genai_gateway.money.redis import RedisLedger, RedisLedgerConfig
from tondo.genai_gateway.money.sql import LEASE_DURATION
from tondo.genai_gateway.money.sqlite import SqliteLedger

MINUTE, MONTH = Meter("key k", "requests", 1), Meter("project p", "usd", 1_000)


def test_one_limit_that_is_reached_locks_up_no_other() -> None:
    """A key over its requests a minute costs its project nothing of the month's budget."""

    async def work() -> int:
        clock = ManualClock()
        ledger = SqliteLedger(clock)
        allowance = Allowance(ledger, "r", clock)
        await allowance.reserve("first", {MINUTE: 1})
        for n in range(50):
            with pytest.raises(Limited):
                await allowance.reserve(f"q{n}", {MINUTE: 1, MONTH: 10})
        return sum(b.held for b in await ledger.balances() if b.account == MONTH.account)

    assert asyncio.run(work()) <= 2 * 10


def test_a_client_that_leaves_takes_no_block_with_it() -> None:
    """The ledger gave a block while its request was cancelled: the replica has it all the same."""

    class Slow(SqliteLedger):
        """Answers a moment after it has booked."""

        booked, go_on = asyncio.Event(), asyncio.Event()

        async def grant(self, replica: str, asks: Sequence[BlockRequest]) -> list[Grant]:
            """A grant for each wish, when it may go on."""
            grants = await super().grant(replica, asks)
            self.booked.set()
            await self.go_on.wait()
            return grants

    async def work() -> int:
        clock = ManualClock()
        ledger = Slow(clock)
        allowance = Allowance(ledger, "r", clock)
        request = asyncio.create_task(allowance.reserve("q", {MONTH: 10}))
        await ledger.booked.wait()
        request.cancel()
        await asyncio.wait([request])
        ledger.go_on.set()
        reservation = await allowance.reserve("next", {MONTH: 10})
        allowance.settle(reservation, {"usd": 0, "tokens": 0, "requests": 1})
        await allowance.release_all()
        return sum(balance.held for balance in await ledger.balances())

    assert asyncio.run(work()) == 0


def test_clients_are_not_told_where_the_books_are() -> None:
    """A Redis that is away is named in the log, not in the answer."""

    async def work() -> GatewayError:
        ledger = RedisLedger(RedisLedgerConfig("redis://127.0.0.1:1"))
        with pytest.raises(GatewayError) as caught:
            await Allowance(ledger, "r", ManualClock()).reserve("q", {MONTH: 1})
        await ledger.close()
        return caught.value

    error = asyncio.run(work())
    assert error.status == 503
    assert "127.0.0.1" not in str(error)


def test_replicas_that_are_gone_cost_nothing() -> None:
    """The books take as many steps for a report after a hundred replicas died as after one."""

    async def steps(dead: int) -> int:
        clock = ManualClock()
        ledger = SqliteLedger(clock)
        for n in range(dead):
            gone = Allowance(ledger, f"gone{n}", clock)
            gone.settle(await gone.reserve("q", {MONTH: 1}), {"usd": 0, "tokens": 0, "requests": 1})
            await gone.release_all()
        clock.advance(LEASE_DURATION / 1e6 + 1)
        statements: list[str] = []
        ledger._db.set_trace_callback(statements.append)
        await ledger.report("alive", Batch(1))
        return len(statements)

    assert asyncio.run(steps(100)) == asyncio.run(steps(1))
