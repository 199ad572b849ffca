"""Money and limits: settled and held never pass a limit, whoever dies, whatever is replayed."""

from __future__ import annotations

import asyncio
import sqlite3
from pathlib import Path
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from tests.support.genai_gateway.clock import ManualClock
from tests.support.genai_gateway.ledger import BUDGET, World
from tondo.genai_gateway.errors import GatewayError, Limited, OutOfBudget
from tondo.genai_gateway.money.allowance import Allowance, Reservation
from tondo.genai_gateway.money.ledger import Batch, LedgerEntry, Meter
from tondo.genai_gateway.money.sql import LEASE_DURATION
from tondo.genai_gateway.money.sqlite import SqliteLedger


def open_books(replicas: int = 1) -> tuple[ManualClock, SqliteLedger, list[Allowance]]:
    """A clock, a ledger in memory, and replicas that spend from it."""
    clock = ManualClock()
    ledger = SqliteLedger(clock)
    return clock, ledger, [Allowance(ledger, f"r{n}", clock) for n in range(replicas)]


@given(st.integers(0, 10_000))
def test_no_limit_is_ever_passed(seed: int) -> None:
    """Concurrent requests, crashes, replays and pauses: settled + held ≤ limit after every step,
    but for what was reported beyond all that was set aside.
    """

    async def run() -> None:
        world = World(seed)
        for _ in range(60):
            await world.step()
        for replica in world.replicas:
            await replica.flush()
        await world.check()
        world.ledger.close()

    asyncio.run(run())


@pytest.mark.parametrize("seed", range(3))
def test_a_restart_of_the_ledger_changes_nothing(seed: int, tmp_path: Path) -> None:
    """The same with a file, and with the ledger starting again in between."""

    async def run() -> None:
        world = World(seed, tmp_path / "ledger.db")
        for _ in range(80):
            await world.step()
        world.ledger.close()

    asyncio.run(run())


@given(st.lists(st.integers(1, 50), min_size=1, max_size=60), st.integers(1, 4))
def test_everything_that_was_spent_is_settled(amounts: list[int], count: int) -> None:
    """Without crashes the books say exactly what was spent, and all else is free again."""

    async def run() -> None:
        _, ledger, replicas = open_books(count)
        budget = Meter("p", "usd", 10_000)
        for n, amount in enumerate(amounts):
            who = replicas[n % count]
            reservation = await who.reserve(f"q{n}", {budget: 60})
            who.settle(reservation, {"usd": amount, "tokens": 0, "requests": 1})
        for replica in replicas:
            await replica.release_all()
        (balance,) = await ledger.balances()
        assert (balance.settled, balance.held) == (sum(amounts), 0)
        ledger.close()

    asyncio.run(run())


@given(st.lists(st.integers(0, 300), min_size=1, max_size=30), st.integers(1, 3))
@example([41, 300, 0, 300, 300, 0], 3)
def test_what_was_dearer_than_thought_is_settled_in_full(amounts: list[int], count: int) -> None:
    """Whatever is reported counts, and once the limit is reached nothing more is granted.

    A block that another replica was granted before stays its own: one request's worth for each.
    """

    async def run() -> None:
        _, ledger, replicas = open_books(count)
        budget, spent, granted = Meter("p", "usd", 1_000), 0, 60 * (count - 1)
        for n, amount in enumerate(amounts):
            who = replicas[n % count]
            try:
                reservation = await who.reserve(f"q{n}", {budget: 60})
            except OutOfBudget:
                break
            assert spent + 60 <= budget.limit + granted
            spent += amount
            excess = who.settle(reservation, {"usd": amount, "tokens": 0, "requests": 1})
            assert excess == max(0, amount - 60)
            if count > 1:
                await who.flush()
        await who.reserve("free", {budget: 0})
        for replica in replicas:
            await replica.release_all()
        (balance,) = await ledger.balances()
        assert (balance.settled, balance.held) == (spent, 0)
        ledger.close()

    asyncio.run(run())


def test_a_hundred_at_once_stay_within_the_limit() -> None:
    """Of a hundred requests that race for ten requests' worth, ten get through, on any replica."""

    async def run() -> int:
        _, _, replicas = open_books(4)
        budget = Meter("p", "usd", 1_000)
        tries = (replicas[n % 4].reserve(f"q{n}", {budget: 100}) for n in range(100))
        done = await asyncio.gather(*tries, return_exceptions=True)
        assert all(isinstance(d, (Reservation, OutOfBudget)) for d in done)
        return sum(isinstance(d, Reservation) for d in done)

    assert asyncio.run(run()) == 10


@pytest.mark.parametrize("order", ["replay first", "expiry first"])
def test_a_request_replayed_after_a_crash_is_charged_once(order: str) -> None:
    """A replica dies with a request under way, another one answers it: one charge under its id."""

    async def run() -> tuple[int, int]:
        clock, ledger, (dead, alive) = open_books(2)
        budget = Meter("p", "usd", 10_000)
        await dead.reserve("same", {budget: 500})
        await dead.flush()
        if order == "expiry first":
            clock.advance(LEASE_DURATION / 1e6 + 1)
        reservation = await alive.reserve("same", {budget: 500})
        alive.settle(reservation, {"usd": 30, "tokens": 0, "requests": 1})
        await alive.flush()
        clock.advance(LEASE_DURATION / 1e6 + 1)
        await alive.reserve("other", {budget: 8_000})
        (balance,) = await ledger.balances()
        return balance.settled, balance.held

    settled, held = asyncio.run(run())
    assert settled == 30
    assert held > 0


def test_a_request_that_nobody_repeats_is_settled_at_what_was_set_aside() -> None:
    """A replica killed with a request under way: the ledger settles it by itself."""

    async def run() -> int:
        clock, ledger, (dead, alive) = open_books(2)
        budget = Meter("p", "usd", 10_000)
        await dead.reserve("lost", {budget: 500})
        await dead.flush()
        clock.advance(LEASE_DURATION / 1e6 + 1)
        await alive.reserve("other", {budget: 1})
        return (await ledger.balances())[0].settled

    assert asyncio.run(run()) == 500


def test_the_same_id_is_charged_each_time_while_nobody_dies() -> None:
    """A client that repeats its request id pays for every request."""

    async def run() -> int:
        _, ledger, (replica,) = open_books()
        budget = Meter("p", "usd", 10_000)
        for _ in range(5):
            reservation = await replica.reserve("same", {budget: 100})
            replica.settle(reservation, {"usd": 100, "tokens": 0, "requests": 1})
            await replica.flush()
        return (await ledger.balances())[0].settled

    assert asyncio.run(run()) == 500


def test_a_replica_cannot_spend_what_it_was_not_given() -> None:
    """A wrong report moves no more than the block that there is."""

    async def run() -> tuple[int, int]:
        clock, ledger, (replica,) = open_books()
        budget = Meter("p", "usd", 100)
        await replica.reserve("q", {budget: 40})
        line = LedgerEntry("p", "usd", budget.window(clock.now()), 1_000_000)
        await ledger.report("r0", Batch(7, spent=[line]))
        (balance,) = await ledger.balances()
        return balance.settled, balance.held

    assert asyncio.run(run()) == (40, 0)


def test_windows_begin_anew() -> None:
    """A minute's requests are there again in the next minute, a month's money in the next month."""

    async def run() -> None:
        clock, _, (allowance,) = open_books()
        minute, month = Meter("k", "requests", 1), Meter("p", "usd", 10)
        await allowance.reserve("a", {minute: 1, month: 10})
        with pytest.raises(Limited) as limited:
            await allowance.reserve("b", {minute: 1})
        assert 0 < limited.value.retry_after_s <= 60
        clock.advance(limited.value.retry_after_s)
        await allowance.reserve("c", {minute: 1})
        with pytest.raises(OutOfBudget):
            await allowance.reserve("d", {month: 10})
        clock.advance((month.window_end(clock.now()) - clock.now()) / 1e6)
        await allowance.reserve("e", {month: 10})

    asyncio.run(run())


def test_without_a_ledger_nothing_is_granted() -> None:
    """A ledger that cannot be reached refuses: limits never fail open."""

    class Gone:
        async def grant(self, *_: Any) -> Any:
            raise sqlite3.OperationalError("disk I/O error")

        async def report(self, *_: Any) -> None:
            raise sqlite3.OperationalError("disk I/O error")

        async def balances(self) -> Any:
            return []

    async def run() -> None:
        allowance = Allowance(Gone(), "r", ManualClock())
        with pytest.raises(GatewayError) as error:
            await allowance.reserve("q", {BUDGET: 1})
        assert error.value.status == 503

    asyncio.run(run())
