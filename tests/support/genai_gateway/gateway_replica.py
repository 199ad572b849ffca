"""A gateway in a process of its own.

Run ``python -m tests.support.genai_gateway.gateway_replica PORT MODEL_SERVER REDIS``.

Its key ``test-key`` has a dollar a month, and its books are in Redis.
"""

from __future__ import annotations

import sys

import uvicorn

from tests.support.genai_gateway.gateway_world import KEY, one_server
from tondo.genai_gateway.assembly import GatewayParts, open_gateway
from tondo.genai_gateway.clock import SystemClock
from tondo.genai_gateway.config import read_config
from tondo.genai_gateway.http import GatewayApp
from tondo.genai_gateway.keys import Caller, KeyAuthenticator, Limits, StaticKeyStore
from tondo.genai_gateway.money.redis import RedisLedger, RedisLedgerConfig


def replica(name: str, server: str, redis: str) -> GatewayApp:
    """One model, ``m``, at a dollar for a million tokens."""
    patient = {"first_token_s": 300, "between_tokens_s": 300, "total_s": 300}
    prices = {"server": {"input_usd_per_million": 1, "output_usd_per_million": 1}}
    config = read_config(one_server(server, timeouts=patient) | {"prices": prices})
    clock = SystemClock()
    keys = StaticKeyStore({KEY: Caller("k", "p", limits=Limits(usd_per_month=1))})
    return open_gateway(
        config,
        GatewayParts(
            name, KeyAuthenticator(keys, clock), RedisLedger(RedisLedgerConfig(redis)), clock=clock
        ),
    )


if __name__ == "__main__":
    port, server, redis = sys.argv[1:]
    app = replica(f"r{port}", server, redis)
    uvicorn.run(app, port=int(port), log_level="warning")  # type: ignore[arg-type]
