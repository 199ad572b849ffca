"""Sends commands to the nodes of a Redis Cluster in parallel, following slots that move.

redis-py's cluster client is not used because it sleeps between retries, which a prediction has no
time for, and because the store must know which shards share a node.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import ExitStack, suppress
from typing import Any, NamedTuple

import redis
from redis.crc import key_slot
from redis.exceptions import AskError, ClusterCrossSlotError, ClusterDownError, MovedError

from tondo.features.online.redis.cluster.shards import SHARDS, hash_tags, key_prefixes
from tondo.features.online.redis.connection import Address, RedisClient, RedisOptions, connect
from tondo.features.online.redis.erasure import keys_with_prefix
from tondo.features.system.redis_server import (
    is_in_cluster,
    rewrite_persistence_files,
    rewrite_replica_files,
)

Argument = bytes | int
_MAX_REDIRECTS = 8
_UNREACHABLE = (redis.ConnectionError, redis.TimeoutError)


class Command(NamedTuple):
    """A command on one key of a shard. It must be safe to repeat."""

    shard: int
    arguments: tuple[Argument, ...]


class ClusterNodes:
    """The nodes that store the shards under a key prefix. Errors from redis-py propagate."""

    def __init__(self, options: RedisOptions, prefix: str, seeds: Sequence[Address] = ()) -> None:
        self.options, self.prefix = options, prefix
        self._key_prefixes = key_prefixes(prefix)
        self._seeds = [*seeds, *options.addresses()]
        self._clients: dict[Address, RedisClient] = {}
        self._owners: list[Address] = []
        self._is_stale = True
        self._last_failed: Address | None = None

    def command(self, verb: bytes, shard: int, name: str, *arguments: Argument) -> Command:
        """Builds a command on the key that stores ``name`` in a shard."""
        return Command(shard, (verb, self._key_prefixes[shard] + name.encode(), *arguments))

    def script(self, source: bytes, shard: int, name: str, *arguments: Argument) -> Command:
        """Builds a script call. It includes the source, which a new primary would not know."""
        key = self._key_prefixes[shard] + name.encode()
        return Command(shard, (b"EVAL", source, 1, key, *arguments))

    def broadcast(self, verb: bytes, name: str, *arguments: Argument) -> list[Any]:
        """Runs a command in every shard and returns the replies."""
        return self.run([self.command(verb, shard, name, *arguments) for shard in SHARDS])

    def broadcast_script(self, source: bytes, name: str, *arguments: Argument) -> list[Any]:
        """Runs a script in every shard and returns the replies."""
        return self.run([self.script(source, shard, name, *arguments) for shard in SHARDS])

    def run(self, commands: Sequence[Command]) -> list[Any]:
        """Runs commands in no particular order and returns their replies, in order.

        It retries once after a lost connection, but not after a timeout.
        """
        try:
            return self._follow_redirects(commands)
        except redis.ConnectionError:
            return self._follow_redirects(commands)

    def owners(self) -> list[Address]:
        """Returns the address of each shard's primary."""
        if self._is_stale:
            self._discover()
        return self._owners

    def one_per_node(self, shards: Iterable[int] = SHARDS) -> list[int]:
        """Picks one of the shards on each node, adding another node's if that gives only one."""
        owners = self.owners()
        picked = list({owners[shard]: shard for shard in shards}.values())
        if len(picked) == 1:
            (shard,) = picked
            for step in SHARDS:
                other = (shard + len(SHARDS) // 2 + step) % len(SHARDS)
                if owners[other] != owners[shard]:
                    return [shard, other]
        return picked

    def names(self) -> set[str]:
        """Returns the names that have a key in any shard."""
        self._discover()  # a former primary would answer without an error
        prefix = f"{self.prefix}:{{".encode()
        return {
            key.partition(b"}:")[2].decode()
            for address in set(self._owners)
            for key in keys_with_prefix(self._client(address), prefix)
        }

    def rewrite_files(self) -> bool:
        """Purges deleted data from the files of all running nodes, even those without slots.

        Returns False if a node does not allow that.
        """
        self._discover()
        host = self._owners[0][0]
        table: Any = self._client(self._owners[0]).cluster("nodes")
        uses_hostnames = any(node.get("hostname") == host for node in table.values())
        clients, primary_ids = {}, {}
        for endpoint, node in table.items():
            if {"fail", "noaddr", "handshake"}.isdisjoint(node["flags"].split(",")):
                ip, _, port = endpoint.rpartition(":")
                node_host = (node["hostname"] if uses_hostnames else ip) or host
                clients[node["node_id"]] = self._client((node_host, int(port)))
                primary_ids[node["node_id"]] = node["master_id"]
        is_rewritten = True
        for node_id, client in clients.items():
            if primary_ids[node_id] in clients:
                is_rewritten &= rewrite_replica_files(client, clients[primary_ids[node_id]])
            else:
                is_rewritten &= rewrite_persistence_files(client)
        return is_rewritten

    def close(self) -> None:
        """Closes all connections."""
        for client in self._clients.values():
            client.close()

    def _follow_redirects(self, commands: Sequence[Command]) -> list[Any]:
        owners = self.owners()
        replies: list[Any] = [None] * len(commands)
        pending: dict[Address, list[int]] = defaultdict(list)
        for index, command in enumerate(commands):
            pending[owners[command.shard]].append(index)
        for _ in range(_MAX_REDIRECTS):
            self._exchange(commands, pending, replies)
            sent, pending = pending, defaultdict(list)
            for (host, _port), indexes in sent.items():
                for index in indexes:
                    reply = replies[index]
                    if isinstance(reply, redis.ResponseError):
                        self._is_stale |= isinstance(reply, MovedError | ClusterDownError)
                        if not isinstance(reply, AskError):  # the base class of MovedError
                            raise reply
                        pending[reply.host or host, reply.port].append(index)
            if not pending:
                return replies
        raise ClusterDownError("the nodes disagree about which of them has a slot")

    def _exchange(
        self, commands: Sequence[Command], pending: dict[Address, list[int]], replies: list[Any]
    ) -> None:
        """Sends to all nodes before it reads from any, and stores the results in ``replies``."""
        connections: dict[Address, Any] = {}
        address = None
        with ExitStack() as stack:
            try:
                for address, indexes in pending.items():
                    pool: Any = self._client(address).connection_pool
                    connection = connections[address] = pool.get_connection()
                    stack.callback(pool.release, connection)
                    requests: list[tuple[Argument, ...]] = []
                    for index in indexes:
                        if type(replies[index]) is AskError:
                            requests.append((b"ASKING",))
                        requests.append(commands[index].arguments)
                    connection.send_packed_command(connection.pack_commands(requests))
                for address, connection in connections.items():
                    for index in pending[address]:
                        if type(replies[index]) is AskError:
                            connection.read_response()
                        try:
                            replies[index] = connection.read_response()
                        except redis.ResponseError as error:
                            replies[index] = error
            except BaseException:
                self._is_stale, self._last_failed = True, address
                for connection in connections.values():
                    connection.disconnect()  # otherwise the next caller would get these replies
                raise

    def _discover(self) -> None:
        """Fetches the slot map from the first node that has a complete one."""
        failure: redis.RedisError = redis.ConnectionError("a cluster's URL needs a host")
        candidates = dict.fromkeys([*self._owners, *self._seeds])
        for address in sorted(candidates, key=lambda address: address == self._last_failed):
            try:
                self._owners, self._is_stale = self._fetch_owners(address), False
            except (*_UNREACHABLE, ClusterDownError) as error:
                failure, self._last_failed = error, address
            else:
                return
        raise failure

    def _fetch_owners(self, address: Address) -> list[Address]:
        ranges: Any = self._client(address).cluster("slots")
        owners = [
            ((host or b"").decode() or address[0], port)
            for slot in map(key_slot, hash_tags())
            for first, last, (host, port, *_), *_ in ranges
            if first <= slot <= last
        ]
        if len(owners) != len(SHARDS):
            raise ClusterDownError("some slots have no node")
        return owners

    def _client(self, address: Address) -> RedisClient:
        if address not in self._clients:
            self._clients.setdefault(address, connect(self.options.for_server(address)))
        return self._clients[address]


def is_cluster(client: RedisClient, prefix: str) -> bool:
    """Whether the client's server, or one of its fallbacks if it is down, is in a cluster."""
    try:
        return _is_cluster_node(client, prefix)
    except _UNREACHABLE:
        for address in client.options.addresses()[1:]:
            with suppress(*_UNREACHABLE), connect(client.options.for_server(address)) as fallback:
                return _is_cluster_node(fallback, prefix)
        raise


def _is_cluster_node(client: RedisClient, prefix: str) -> bool:
    # INFO and CLUSTER may be denied, and a node mistaken for a single server would seem empty.
    try:
        client.exists(f"{prefix}:{{0}}", f"{prefix}:{{1}}")
    except ClusterCrossSlotError, ClusterDownError, AskError:
        return True
    return "{" in prefix and is_in_cluster(client)  # its hash tag puts both keys in one slot
