"""Finds a primary through Redis Sentinel, and makes its writes survive a failover.

A promoted replica that lacks some writes looks like a healthy server, and no other server could
contradict it. So a write only succeeds once the replicas that might be promoted have it.

redis-py's Sentinel pool is not used because it may switch servers between two commands. A load or a
scan must fail instead of continuing on a server that lacks its first half.
"""

from __future__ import annotations

import threading
import time
from dataclasses import dataclass, field
from typing import Any

import redis

from tondo.features.errors import Unavailable
from tondo.features.online.redis.connection import Address, RedisClient, RedisOptions, connect
from tondo.features.online.redis.replication import Replication, wait_for_replicas
from tondo.features.system.redis_server import rewrite_replica_files

_CHECK_INTERVAL_S = 0.25
_OUTAGE_CHECK_INTERVAL_S = 5.0


class Sentinels:
    """The Sentinels that monitor one primary. Errors from redis-py propagate."""

    def __init__(self, options: RedisOptions) -> None:
        self._options = options
        self._sentinels: list[RedisClient] = []
        self._primary: RedisClient | None = None
        self._next_check = 0.0

    def primary(self) -> RedisClient:
        """Returns a client for the primary, or for the last known one if no Sentinel answers."""
        # A replaced primary keeps answering for a while, so waiting for an error is not enough.
        if self._primary is None:
            self._primary = self._find_primary()
        elif time.monotonic() >= self._next_check:
            try:
                self._primary = self._find_primary()
            except redis.RedisError:
                self._next_check = time.monotonic() + _OUTAGE_CHECK_INTERVAL_S
        return self._primary

    def primary_url(self) -> str:
        """Returns the URL of the primary."""
        return self.primary().options.url

    def replicas_of(self, primary: RedisClient) -> list[dict[str, Any]]:
        """Describes the replicas that are up. Raises Unavailable if the primary is replaced."""
        state, replicas = self._ask()
        is_primary = self._options.for_server(_address(state)) == primary.options
        if not is_primary or "failover_in_progress" in state["flags"]:
            self._next_check = 0.0
            raise Unavailable("Redis is failing over to a replica", "Try again in a few seconds.")
        return [replica for replica in replicas if "s_down" not in replica["flags"]]

    def _find_primary(self) -> RedisClient:
        asked_at = time.monotonic()
        options = self._options.for_server(_address(self._ask()[0]))
        primary = self._primary
        if primary is None or primary.options != options:
            primary = connect(options)
            if _is_replica(primary):
                raise redis.ConnectionError("the primary that Sentinel names is now a replica")
        self._next_check = asked_at + _CHECK_INTERVAL_S
        return primary

    def _ask(self) -> tuple[dict[str, Any], list[dict[str, Any]]]:
        """Returns the state of the primary and its replicas, from the first Sentinel to answer."""
        sentinels = self._sentinels or [self._connect(a) for a in self._options.addresses()]
        failure: redis.RedisError = redis.ConnectionError("the URL has no host")
        for index, sentinel in enumerate(sentinels):
            try:
                answer = self._query(sentinel)
            except redis.RedisError as error:
                failure = error
            else:
                self._sentinels = sentinels[index:] + sentinels[:index]
                return answer
        raise failure

    def _query(self, sentinel: Any) -> tuple[dict[str, Any], list[dict[str, Any]]]:
        name = self._options.sentinel_name
        with sentinel.pipeline(transaction=False) as pipe:
            pipe.execute_command("SENTINEL MASTER", name)
            pipe.execute_command("SENTINEL SLAVES", name)
            state, replicas = pipe.execute()
        return state, replicas

    def _connect(self, address: Address) -> RedisClient:
        sentinel = connect(self._options.for_server(address))
        sentinel.connection_pool.connection_kwargs["db"] = 0  # a Sentinel has no SELECT
        return sentinel


@dataclass(frozen=True, slots=True)
class SentinelReplication(Replication):
    """The replicas of ``primary``, as the Sentinels know them."""

    sentinels: Sentinels
    primary: RedisClient
    prefix: str
    found_at: float = field(default_factory=time.monotonic)

    def confirm_writes(self) -> None:
        # Until their next check, readers may still use a previous primary and miss this write.
        threading.Event().wait(self.found_at + _CHECK_INTERVAL_S - time.monotonic())
        wait_for_replicas(self.primary, self.prefix, self._count)

    def _count(self, attempt: int) -> int:
        # One replica is not enough: another may have just been promoted.
        replicas = self.sentinels.replicas_of(self.primary)
        return max(1, [replica["master-link-status"] for replica in replicas].count("ok"))

    def purge_replicas(self) -> bool:
        self.confirm_writes()
        is_rewritten = True
        for state in self.sentinels.replicas_of(self.primary):
            with connect(self.primary.options.for_server(_address(state))) as replica:
                is_rewritten &= rewrite_replica_files(replica, self.primary)
        return is_rewritten


def _is_replica(server: RedisClient) -> bool:
    """Tells by WAIT, which replicas reject, since common ACLs deny INFO and ROLE."""
    try:
        server.wait(0, 1)
    except redis.ResponseError as error:
        if "replica instances" not in str(error):
            raise
        return True
    return False


def _address(state: dict[str, Any]) -> Address:
    return state["ip"], int(state["port"])
