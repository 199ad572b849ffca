"""Opens the gateway's spending ledger, which is stored in Redis if configured, or in SQLite."""

from __future__ import annotations

import asyncio
from contextlib import closing, suppress
from functools import partial
from typing import TYPE_CHECKING

from tondo.app.backup.service.standby import open_primary_platform
from tondo.app.errors import Unavailable
from tondo.app.installation.cluster import NAMESPACE, connect
from tondo.app.installation.compose import Platform, locate_online_redis
from tondo.app.installation.gateway_home import LlmHome
from tondo.app.installation.other_nodes import home_placement
from tondo.genai_gateway.errors import GatewayError

if TYPE_CHECKING:
    from tondo.app.installation.settings import Settings
    from tondo.genai_gateway.money.ledger import Balance, Ledger
    from tondo.genai_gateway.money.redis import RedisLedgerConfig


def redis_ledger_config(settings: Settings) -> RedisLedgerConfig | None:
    """Returns the ledger's Redis configuration, or None if the platform does not use Redis.

    The event log's server is preferred because it persists every write.
    """
    stream, online = settings.stream, settings.online
    if "redis" not in (stream.log, online.store):
        return None
    from tondo.genai_gateway.money.redis import RedisLedgerConfig

    if stream.log == "redis":
        return RedisLedgerConfig(stream.redis_url, online.redis_prefix, stream.redis_password_file)
    url, find_primary = locate_online_redis(online)
    return RedisLedgerConfig(
        url, online.redis_prefix, online.redis_password_file, find_primary=find_primary
    )


def start_ledger(platform: Platform) -> None:
    """Starts the actor that owns the ledger file, unless the ledger is in Redis."""
    from tondo.genai_gateway import on_ray

    if redis_ledger_config(platform.settings) is None:
        path, prepare = (
            LlmHome.of(platform).ledger,
            partial(open_primary_platform, str(platform.home.root)),
        )
        on_ray.start_ledger(path, NAMESPACE, placed=home_placement(platform.home), prepare=prepare)


def open_ledger(settings: Settings) -> Ledger:
    """Opens the ledger for a replica on the cluster."""
    from tondo.genai_gateway.on_ray import RayLedger, find_ledger

    redis_config = redis_ledger_config(settings)
    if redis_config is None:
        return RayLedger(find_ledger(NAMESPACE))
    from tondo.genai_gateway.money.redis import RedisLedger

    return RedisLedger(redis_config)


def read_balances(platform: Platform) -> list[Balance]:
    """Returns the balance of every account.

    Reads from Redis if configured, otherwise from the ledger actor or, if the actor is not running,
    from its SQLite file. Raises Unavailable if the ledger is unreachable.
    """
    redis_config = redis_ledger_config(platform.settings)
    if redis_config is not None:
        try:
            return asyncio.run(_read_redis_balances(redis_config))
        except GatewayError as error:
            raise Unavailable(error.what, error.hint) from None
    cluster = platform.cluster()
    if cluster is not None and cluster.is_alive():
        from tondo.genai_gateway.on_ray import fetch_balances

        connect(cluster)
        with suppress(ValueError):
            return fetch_balances(NAMESPACE)
    from tondo.genai_gateway.clock import SystemClock
    from tondo.genai_gateway.money.sqlite import SqliteLedger

    path = LlmHome.of(platform).ledger
    if not path.exists():
        return []
    with closing(SqliteLedger(SystemClock(), path)) as ledger:
        return asyncio.run(ledger.balances())


async def _read_redis_balances(redis_config: RedisLedgerConfig) -> list[Balance]:
    from tondo.genai_gateway.money.redis import RedisLedger

    ledger = RedisLedger(redis_config)
    try:
        return await ledger.balances()
    finally:
        await ledger.close()
