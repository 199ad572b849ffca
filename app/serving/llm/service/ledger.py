"""Opens the gateway's spending ledger, in Redis, a cluster's PostgreSQL, or else SQLite."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, closing, suppress
from typing import TYPE_CHECKING

from tondo.app.errors import Unavailable
from tondo.app.installation.cluster import NAMESPACE, connect
from tondo.app.installation.compose import Platform
from tondo.app.installation.gateway_home import LlmHome, uses_servers
from tondo.features.online.backends import locate_online_redis
from tondo.features.system.blocking import outside_event_loop
from tondo.genai_gateway.errors import GatewayError
from tondo.genai_gateway.money.ledger import Meter, book_missing, missing_spending

if TYPE_CHECKING:
    from tondo.app.installation.settings import Settings
    from tondo.genai_gateway.money.ledger import Balance, Ledger, ServerLedger
    from tondo.genai_gateway.money.redis import RedisLedgerConfig
    from tondo.genai_gateway.money.sqlite import SqliteLedger


def redis_ledger_config(settings: Settings) -> RedisLedgerConfig | None:
    """Returns the ledger's Redis configuration, or None if the platform does not use Redis.

    The event log's server is preferred because it persists every write.
    """
    stream, online = settings.stream, settings.online
    if not (stream.backend.lends_redis or online.backend.lends_redis):
        return None
    from tondo.genai_gateway.money.redis import RedisLedgerConfig

    if stream.backend.lends_redis:
        return RedisLedgerConfig(stream.redis_url, online.redis_prefix, stream.redis_password_file)
    url, find_primary = locate_online_redis(online)
    return RedisLedgerConfig(
        url, online.redis_prefix, online.redis_password_file, find_primary=find_primary
    )


def open_server_ledger(settings: Settings) -> ServerLedger | None:
    """Returns the ledger if it is on a server. It connects when it is first used."""
    if (redis_config := redis_ledger_config(settings)) is not None:
        from tondo.genai_gateway.money.redis import RedisLedger

        return RedisLedger(redis_config)
    if uses_servers(settings):
        from tondo.app.serving.llm.service.postgres_ledger import PostgresLedger

        return PostgresLedger(settings.state)
    return None


def start_ledger(platform: Platform) -> None:
    """Starts the actor that owns the ledger file, or carries its spending over to the server."""
    from tondo.genai_gateway import on_ray

    if redis_ledger_config(platform.settings) or uses_servers(platform.settings):
        carry_over_spending(platform)
    else:
        on_ray.start_ledger(LlmHome.of(platform).ledger, NAMESPACE)


def open_ledger(settings: Settings) -> Ledger:
    """Opens the ledger for a replica on the cluster."""
    from tondo.genai_gateway.on_ray import RayLedger, find_ledger

    return open_server_ledger(settings) or RayLedger(find_ledger(NAMESPACE))


def carry_over_spending(platform: Platform) -> None:
    """Adds what the ledger file has to the server's ledger, if both exist. Raises Unavailable.

    A repeated call adds only what was written to the file since.
    """
    if LlmHome.of(platform).ledger.exists() and (ledger := open_server_ledger(platform.settings)):
        outside_event_loop(asyncio.run, _merge_balances(platform, ledger))


def raise_spending(platform: Platform, spending: Mapping[Meter, int]) -> None:
    """Raises this month's balances to at least these amounts. Raises Unavailable."""

    async def raise_balances() -> None:
        now = platform.clock.now()
        if (server := open_server_ledger(platform.settings)) is None:
            with closing(_open_file(platform)) as file:
                file.mark_restored(missing := await missing_spending(file, spending, now))
                await book_missing(file, spending, missing)
            return
        async with _carried_over(platform, server):
            await book_missing(server, spending, await missing_spending(server, spending, now))

    outside_event_loop(asyncio.run, raise_balances())


def read_balances(platform: Platform) -> list[Balance]:
    """Returns the balance of every account.

    Reads from the server if there is one, otherwise from the ledger actor or, if the actor is not
    running, from its SQLite file. Raises Unavailable if the ledger is unreachable.
    """
    if (ledger := open_server_ledger(platform.settings)) is not None:
        return outside_event_loop(asyncio.run, _merge_balances(platform, ledger))
    cluster = platform.cluster()
    if cluster is not None and cluster.is_alive():
        from tondo.genai_gateway.on_ray import fetch_balances

        connect(cluster)
        with suppress(ValueError):
            return fetch_balances(NAMESPACE)
    return outside_event_loop(asyncio.run, _read_file_balances(platform))


def _open_file(platform: Platform) -> SqliteLedger:
    from tondo.genai_gateway.clock import SystemClock
    from tondo.genai_gateway.money.sqlite import SqliteLedger

    return SqliteLedger(SystemClock(), LlmHome.of(platform).ledger)


async def _read_file_balances(platform: Platform) -> list[Balance]:
    if not LlmHome.of(platform).ledger.exists():
        return []
    with closing(_open_file(platform)) as ledger:
        return await ledger.balances()


async def _merge_balances(platform: Platform, ledger: ServerLedger) -> list[Balance]:
    async with _carried_over(platform, ledger):
        return await ledger.balances()


@asynccontextmanager
async def _carried_over(platform: Platform, ledger: ServerLedger) -> AsyncIterator[None]:
    """Carries the file's budgets over, and closes the ledger after the block."""
    try:
        if LlmHome.of(platform).ledger.exists():
            with closing(_open_file(platform)) as file:
                await ledger.carry_over(await file.own_budgets())
        yield
    except GatewayError as error:
        raise Unavailable(error.what, error.hint) from None
    finally:
        await ledger.close()
