"""The month's spending follows the gateway's ledger from store to store."""

from __future__ import annotations

import asyncio
import json
import random
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock
from uuid import uuid4

import pytest

from tests.servers.redis import redis_server
from tests.support.app.gateway_traffic import CHAT, SECRET_ENV, mock_provider
from tests.support.genai_gateway.gateway_world import ask
from tondo.app.installation.compose import Platform
from tondo.app.installation.gateway_home import LlmHome
from tondo.app.installation.settings import load_settings
from tondo.app.serving.llm.service.assembly import create_gateway_app
from tondo.app.serving.llm.service.keys import LlmKeyFile
from tondo.app.serving.llm.service.ledger import open_server_ledger, read_balances
from tondo.app.serving.llm.service.spending import restore_spending
from tondo.genai_gateway.clock import SystemClock
from tondo.genai_gateway.money.sqlite import SqliteLedger

CALL_NANO_USD = 1_000_000


async def call(platform: Platform, key: str) -> int:
    """Starts a replica, sends one request, and returns its status."""
    server = open_server_ledger(platform.settings)
    with closing(SqliteLedger(SystemClock(), LlmHome.of(platform).ledger)) as file:
        secrets = {f"env:{name}": value for name, value in SECRET_ENV.items()}
        app = create_gateway_app(platform, uuid4().hex, server or file, Mock(), secrets=secrets)
        headers = {"authorization": f"Bearer {key}"}
        got = await ask(app, "/v1/chat/completions", CHAT, headers=headers)
        await app.close()
    if server:
        await server.close()
    return got.status


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(3))
def test_every_move_keeps_the_spending_and_counts_it_once(tmp_path: Path, seed: int) -> None:
    """Between the file and two servers, and back to a store that has some of it."""
    rng, home, calls = random.Random(seed), LlmHome(tmp_path / "llm"), 12
    with redis_server(tmp_path) as redis, mock_provider() as provider:
        provider.configure(tmp_path)
        projects = {"*": {"usd_per_month": 1, "user_usd_per_month": 1}}
        config = json.loads(home.config.read_text()) | {"projects": projects}
        home.config.write_text(json.dumps(config))
        key = LlmKeyFile(home.keys).create("k", usd_per_month=calls / 1_000, user="ann")
        server = {"TONDO_STREAM_LOG": "redis", "TONDO_STREAM_REDIS_URL": redis.url}
        stores = [{}, *(server | {"TONDO_ONLINE_REDIS_PREFIX": name} for name in "ab")]
        for done in range(calls + 1):
            environ = rng.choice(stores) | {"TONDO_HOME": str(tmp_path)}
            platform = Platform(load_settings(environ=environ))
            for _ in range(rng.randint(1, 2)):
                restore_spending(platform)
            assert asyncio.run(call(platform, key)) == (200 if done < calls else 429)
            spent = min(done + 1, calls) * CALL_NANO_USD
            assert {b.account: b.settled for b in read_balances(platform)} == dict.fromkeys(
                ("key k", "project default", "user default/ann"), spent
            )
