"""The ledger in a real Redis: to the last nano-dollar what the one in SQLite says."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from tests.servers.redis import RedisServer, redis_server
from tests.support.genai_gateway.clock import ManualClock
from tests.support.genai_gateway.ledger import Both, World
from tondo.genai_gateway.clock import SECOND, SystemClock
from tondo.genai_gateway.errors import GatewayError
from tondo.genai_gateway.money.allowance import Allowance
from tondo.genai_gateway.money.ledger import Balance, Meter
from tondo.genai_gateway.money.redis import RedisLedger, RedisLedgerConfig

pytestmark = pytest.mark.redis
BUDGET = Meter("project p", "usd", 10**16)

_prefixes = (f"test{number}" for number in count())


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RedisServer]:
    """One Redis for the module."""
    with redis_server(tmp_path_factory.mktemp("redis")) as started:
        yield started


@pytest.mark.parametrize(
    "seed", [*range(3), *(pytest.param(n, marks=pytest.mark.release) for n in range(3, 30))]
)
def test_both_ledgers_agree(server: RedisServer, seed: int) -> None:
    """Races, crashes, replays, pauses: after every step the same balances, within the limits."""

    async def run() -> None:
        config = RedisLedgerConfig(server.url, next(_prefixes))
        world = World(seed, ledger=lambda clock, _: Both(clock, RedisLedger(config, clock)))
        for _ in range(80):
            await world.step()
        await world.check()
        world.ledger.sqlite.close()
        await world.ledger.server.close()

    asyncio.run(run())


def test_the_books_outlive_the_server(tmp_path: Path) -> None:
    """Killed in the middle of its work, Redis knows what it had acknowledged; without it, no."""

    async def run(own: RedisServer) -> None:
        clock = ManualClock()
        ledger = RedisLedger(RedisLedgerConfig(own.url), clock)
        replica = Allowance(ledger, "r", clock)
        reservation = await replica.reserve("q", {BUDGET: 9 * 10**15 + 1})
        replica.settle(reservation, {"usd": 9 * 10**15 + 1, "tokens": 0, "requests": 1})
        await replica.flush()
        before = await ledger.balances()
        assert before[0].settled == 9 * 10**15 + 1
        own.process.kill()
        with pytest.raises(GatewayError) as error:
            await Allowance(ledger, "other", clock).reserve("q2", {BUDGET: 1})
        assert error.value.status == 503
        await asyncio.to_thread(own.start)
        assert await ledger.balances() == before
        await ledger.close()

    with redis_server(tmp_path) as own:
        asyncio.run(run(own))


def test_time_is_the_servers_own(server: RedisServer) -> None:
    """Without a clock all nodes go by Redis's: a replica that just reported is not given up."""

    async def run() -> list[Balance]:
        ledger = RedisLedger(RedisLedgerConfig(server.url, next(_prefixes)))
        late = ManualClock(4_000_000_000 * SECOND)
        for clock in (ManualClock(), late):
            replica = Allowance(ledger, f"r{clock.time}", clock)
            await replica.reserve(f"q{clock.time}", {Meter("p", "usd", 100): 1})
            await replica.flush()
        found = await ledger.balances()
        await ledger.close()
        return found

    (balance,) = asyncio.run(run())
    assert (balance.settled, balance.held) == (0, 2)


def test_reporting_stops_at_whichever_step_it_is_canceled(server: RedisServer) -> None:
    """A replica that shuts down waits for this, and then returns the quota that it holds."""

    async def run(steps: int) -> list[Balance]:
        ledger = RedisLedger(RedisLedgerConfig(server.url, next(_prefixes)))
        replica = Allowance(ledger, "r", ManualClock())
        replica.settle(await replica.reserve("q", {BUDGET: 5}), {"usd": 3})
        reporting = asyncio.create_task(replica.run())
        for _ in range(steps):
            await asyncio.sleep(0)
        reporting.cancel()
        await asyncio.wait([reporting], timeout=10)
        assert reporting.done(), f"still reporting after a cancellation at step {steps}"
        await replica.release_all()
        balances = await ledger.balances()
        await ledger.close()
        return balances

    for steps in range(30):
        assert [(b.settled, b.held) for b in asyncio.run(run(steps))] == [(3, 0)]


def test_a_platform_with_redis_keeps_its_books_there(
    tondo: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No setting of its own: `spend` shows what Redis says, and says so when Redis is gone."""

    async def spend(url: str) -> None:
        ledger = RedisLedger(RedisLedgerConfig(url))
        await Allowance(ledger, "r", SystemClock()).reserve("q", {Meter("key k", "usd", 10**9): 5})
        await ledger.close()

    monkeypatch.setenv("TONDO_STREAM_LOG", "redis")
    with redis_server(tmp_path) as own:
        monkeypatch.setenv("TONDO_STREAM_REDIS_URL", own.url)
        asyncio.run(spend(own.url))
        shown = tondo("llm", "spend", "-o", "json")
        assert [row["account"] for row in json.loads(shown.out)] == ["key k"]
    gone = tondo("llm", "spend")
    assert (gone.code, gone.out) == (1, "")
    assert "Redis cannot be reached" in gone.err
