"""A Redis-backed ledger that can be shared across nodes or clusters.

Each operation runs atomically in a Lua script, so replicas need no coordinating actor. Amounts are
sent as strings because Lua's JSON encoder preserves only 14 digits. Redis must persist every write
(``appendonly yes``) and have eviction disabled.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import redis.asyncio
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff
from redis.exceptions import ConnectionError as Lost
from redis.exceptions import ReadOnlyError, RedisClusterException, RedisError, ResponseError

from tondo.genai_gateway.clock import Clock
from tondo.genai_gateway.errors import ConfigurationError, Unavailable
from tondo.genai_gateway.money.ledger import (
    Balance,
    Batch,
    BlockRequest,
    Grant,
    LedgerEntry,
    ServerLedger,
)

_KEY_SEPARATOR = "\x1f"
# The rules exist twice, here and in sql.py; one test drives both through the same races,
# crashes and replays. An account in a window is one field (``key``) of the hashes ``limit``,
# ``settled`` and ``held``. ``block:<key>`` has the amount that each replica holds of it,
# ``open:<replica>`` the requests that a replica has in progress.
_LUA_SCRIPT = """
local base, what, now, replica = KEYS[1], ARGV[1], tonumber(ARGV[2]), ARGV[3]
local payload = cjson.decode(ARGV[4])
local LEASE, REMEMBERED, KEPT_S = 15e6, 600e6, 40 * 86400

-- This changes nothing, but after a first write, even a full Redis runs the rest of a script.
redis.call('PERSIST', base)

if now == 0 then
  local time = redis.call('TIME')
  now = tonumber(time[1]) * 1e6 + tonumber(time[2])
end

local function text(number) return string.format('%.0f', number + 0) end  -- never -0

local function amount_in(name, key) return tonumber(redis.call('HGET', base .. name, key) or 0) end

local function add(name, key, amount)
  -- Accounts of old minutes have been deleted, and are not created again.
  if redis.call('HEXISTS', base .. 'limit', key) == 1 then
    redis.call('HINCRBY', base .. name, key, text(amount))
  end
end

local function give(owner, key, amount)
  redis.call('HINCRBY', base .. 'block:' .. key, owner, text(amount))
  redis.call('EXPIRE', base .. 'block:' .. key, KEPT_S)
  add('held', key, amount)
end

-- A replica cannot spend more than it holds.
local function take(owner, key, amount)
  local has = amount_in('block:' .. key, owner)
  local taken = math.min(amount, has)
  if taken == has then
    redis.call('HDEL', base .. 'block:' .. key, owner)
  else
    redis.call('HINCRBY', base .. 'block:' .. key, owner, text(-taken))
  end
  add('held', key, -taken)
  return taken
end

local function see(number)
  redis.call('ZADD', base .. 'seen', text(now), replica)
  if number then redis.call('SET', base .. 'batch:' .. replica, number) end
  for _, name in ipairs({'open:', 'batch:'}) do
    redis.call('EXPIRE', base .. name .. replica, KEPT_S)
  end
end

-- The open requests of a dead replica are charged their reservation.
local function abandon(owner)
  local opened = redis.call('HGETALL', base .. 'open:' .. owner)
  for n = 1, #opened, 2 do
    local request, done = opened[n], redis.call('ZSCORE', base .. 'closed', opened[n])
    local left = cjson.decode(redis.call('HGET', base .. 'abandoned', request) or '[]')
    for _, line in ipairs(cjson.decode(opened[n + 1])) do
      local amount = take(owner, line[1], tonumber(line[2]))
      if not done then
        add('settled', line[1], amount)
        left[#left + 1] = {owner, line[1], text(amount)}
      end
    end
    if not done then
      redis.call('HSET', base .. 'abandoned', request, cjson.encode(left))
      redis.call('ZADD', base .. 'abandoned-at', text(now), request)
    end
  end
  redis.call('DEL', base .. 'open:' .. owner)
  redis.call('ZREM', base .. 'seen', owner)
end

local function before(name, time)
  return redis.call('ZRANGEBYSCORE', base .. name, '-inf', '(' .. text(time))
end

local function expire()
  for _, owner in ipairs(before('seen', now - LEASE)) do abandon(owner) end
  local old = '(' .. text(now - REMEMBERED)
  redis.call('ZREMRANGEBYSCORE', base .. 'closed', '-inf', old)
  for _, request in ipairs(before('abandoned-at', now - REMEMBERED)) do
    redis.call('HDEL', base .. 'abandoned', request)
  end
  redis.call('ZREMRANGEBYSCORE', base .. 'abandoned-at', '-inf', old)
  for _, key in ipairs(before('minutes', now - REMEMBERED)) do
    for _, name in ipairs({'limit', 'settled', 'held'}) do redis.call('HDEL', base .. name, key) end
    redis.call('DEL', base .. 'block:' .. key)
  end
  redis.call('ZREMRANGEBYSCORE', base .. 'minutes', '-inf', old)
end

-- Closes a request, and refunds what an earlier attempt on a dead replica was charged.
local function close(request)
  redis.call('HDEL', base .. 'open:' .. replica, request)
  redis.call('ZADD', base .. 'closed', text(now), request)
  for _, line in ipairs(cjson.decode(redis.call('HGET', base .. 'abandoned', request) or '[]')) do
    add('settled', line[2], -tonumber(line[3]))
    -- The replica was not dead after all: it gets its block back.
    if line[1] == replica then give(replica, line[2], tonumber(line[3])) end
  end
  redis.call('HDEL', base .. 'abandoned', request)
  redis.call('ZREM', base .. 'abandoned-at', request)
end

local function grant(key, limit, need, want)
  redis.call('HSET', base .. 'limit', key, text(limit))
  local _, unit, window = string.match(key, '^(.*)\\31(.*)\\31(.*)$')
  if unit ~= 'usd' then redis.call('ZADD', base .. 'minutes', window, key) end
  local left = limit - amount_in('settled', key) - amount_in('held', key)
  local amount = 0
  if left >= need then amount = math.max(0, math.min(want, left)) end
  if amount > 0 then give(replica, key, amount) end
  return {text(amount), text(left - amount)}
end

local function report()
  local last = tonumber(redis.call('GET', base .. 'batch:' .. replica) or 0)
  if tonumber(payload.number) <= last then return end
  for _, request in ipairs(payload.closed) do close(request) end
  for _, line in ipairs(payload.spent) do
    add('settled', line[1], take(replica, line[1], tonumber(line[2])))
  end
  for _, line in ipairs(payload.beyond) do add('settled', line[1], tonumber(line[2])) end
  for _, line in ipairs(payload.returned) do take(replica, line[1], tonumber(line[2])) end
  for _, opened in ipairs(payload.opened) do
    redis.call('HSET', base .. 'open:' .. replica, opened[1], cjson.encode(opened[2]))
  end
  see(payload.number)
  expire()
end

if what == 'report' then
  report()
  return 1
end

if what == 'carry' then
  for _, line in ipairs(payload) do
    local key, more = line[1], tonumber(line[3]) - amount_in('carried', line[1])
    redis.call('HSETNX', base .. 'limit', key, line[2])
    if more > 0 then
      add('settled', key, more)
      add('carried', key, more)
    end
  end
  return 1
end

local answer = {}
if what == 'grant' then
  see()
  expire()
  for n, ask in ipairs(payload) do
    answer[n] = grant(ask[1], tonumber(ask[2]), tonumber(ask[3]), tonumber(ask[4]))
  end
else
  expire()
  for n, key in ipairs(redis.call('HKEYS', base .. 'limit')) do
    answer[n] = {key}
    for _, name in ipairs({'limit', 'settled', 'held'}) do
      table.insert(answer[n], text(amount_in(name, key)))
    end
  end
end
return answer
"""


@dataclass(frozen=True, slots=True)
class RedisLedgerConfig:
    """Redis connection settings. ``url`` uses ``redis://``, ``rediss://`` or ``unix://``.

    ``find_primary`` returns the URL of the current primary, for a Redis behind Sentinel. It may
    block, and raises a redis-py error if it fails.
    """

    url: str
    prefix: str = "tondo"
    password_file: str = ""
    deadline_s: float = 2.0
    find_primary: Callable[[], str] | None = None


class RedisLedger(ServerLedger):
    """A Redis-backed ledger. It defaults to the Redis server's clock to avoid clock skew."""

    def __init__(self, config: RedisLedgerConfig, clock: Clock | None = None) -> None:
        self._clock = clock
        self._place = config
        self._client = _create_client(redis.asyncio.Redis, config)
        self._cluster: Any = None
        self._is_cluster_checked = False
        self._script: Any = self._client.register_script(_LUA_SCRIPT)
        # The braces put all keys on the same node of a Redis cluster.
        self._base = f"{{{config.prefix}:llm}}:"

    async def close(self) -> None:
        """Closes the connections."""
        await self._client.aclose()
        if self._cluster is not None:
            await self._cluster.aclose()

    async def grant(self, replica: str, asks: Sequence[BlockRequest]) -> list[Grant]:
        results = await self._run_script(
            "grant", replica, [_encode_request(request) for request in asks]
        )
        return [Grant(int(amount), int(remaining)) for amount, remaining in results]

    async def report(self, replica: str, batch: Batch) -> None:
        payload = {
            "number": str(batch.number),
            "spent": _encode_entries(batch.spent),
            "returned": _encode_entries(batch.returned),
            "opened": [
                [request, _encode_entries(lines)] for request, lines in batch.opened.items()
            ],
            "closed": batch.closed,
            "beyond": _encode_entries(batch.beyond),
        }
        await self._run_script("report", replica, payload)

    async def balances(self) -> list[Balance]:
        balances = []
        for key, *amounts in await self._run_script("balances", "", []):
            account, unit, window = key.decode().split(_KEY_SEPARATOR)
            balances.append(Balance(account, unit, int(window), *map(int, amounts)))
        balances.sort(key=lambda balance: (balance.account, balance.unit, balance.window))
        latest_balances = {(balance.account, balance.unit): balance for balance in balances}
        return list(latest_balances.values())

    async def carry_over(self, balances: Sequence[Balance]) -> None:
        payload = [
            [_account_key(b.account, b.unit, b.window), str(b.limit), str(b.settled)]
            for b in balances
        ]
        await self._run_script("carry", "", payload)

    async def _run_script(self, operation: str, replica: str, payload: object) -> Any:
        now = 0 if self._clock is None else self._clock.now()
        arguments = [operation, now, replica, json.dumps(payload)]
        try:
            if self._place.find_primary is not None:
                await self._switch_to(await asyncio.to_thread(self._place.find_primary))
            elif not self._is_cluster_checked:
                await self._detect_cluster()
            if self._cluster is not None:  # loading a script would need every node to be up
                return await self._cluster.eval(_LUA_SCRIPT, 1, self._base, *arguments)
            return await self._script([self._base], arguments)
        except (RedisError, RedisClusterException) as error:
            raise Unavailable(
                f"the ledger's Redis cannot be reached: {error}",
                "Check that Redis is running and is the primary.",
            ) from None

    async def _switch_to(self, url: str) -> None:
        if url != self._place.url:
            place, old_client = replace(self._place, url=url), self._client
            self._place, self._client = place, _create_client(redis.asyncio.Redis, place)
            self._script = self._client.register_script(_LUA_SCRIPT)
            await old_client.aclose()

    async def _detect_cluster(self) -> None:
        """Switches to a client that follows failovers if the server is part of a Redis Cluster."""
        with suppress(ResponseError):  # only a cluster answers this, and INFO is often denied
            await self._client.execute_command("CLUSTER SLOTS")
            if self._cluster is None:
                self._cluster = _create_client(redis.asyncio.RedisCluster, self._place)
        self._is_cluster_checked = True


def _create_client(client_class: Any, config: RedisLedgerConfig) -> Any:
    try:
        file = config.password_file
        password = Path(file).read_text().strip() if file else None
        return client_class.from_url(
            config.url,
            password=password,
            socket_timeout=config.deadline_s,
            socket_connect_timeout=config.deadline_s,
            # Safe to retry after a lost connection: a repeated grant only stays held, and a
            # repeated report changes nothing.
            retry=Retry(NoBackoff(), 1, supported_errors=(Lost, ReadOnlyError)),
        )
    except (OSError, ValueError) as error:
        raise ConfigurationError(
            f"the Redis ledger configuration is invalid: {error}",
            "Use a URL like redis://HOST:6379/0, and check that the password file is readable.",
        ) from None


def _account_key(account: str, unit: str, window: int) -> str:
    return _KEY_SEPARATOR.join((account, unit, str(window)))


def _encode_request(request: BlockRequest) -> list[str]:
    meter = request.meter
    key = _account_key(meter.account, meter.unit, request.window)
    return [key, *map(str, (meter.limit, request.need, request.want))]


def _encode_entries(entries: Sequence[LedgerEntry]) -> list[list[str]]:
    return [
        [_account_key(entry.account, entry.unit, entry.window), str(entry.amount)]
        for entry in entries
    ]
