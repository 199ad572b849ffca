"""A Redis of the tests' own."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

import redis

from tests.servers.certificates import certificates
from tests.servers.process import ServerProcess, missing
from tests.support.ports import free_port

_START_SECONDS = 30


class RedisServer:
    """A Redis that acknowledges what is on the disk; its data outlive ``kill``."""

    def __init__(
        self, folder: Path, options: Sequence[str] = (), address: str = "127.0.0.1"
    ) -> None:
        binary = shutil.which("redis-server")
        if binary is None:
            missing("redis-server", "apt-get install redis-server")
        self.address, self.port = address, free_port()
        self.process = ServerProcess(
            [
                str(binary), "--port", str(self.port), "--bind", address, "--protected-mode", "no",
                "--dir", str(folder), "--save", "", "--appendonly", "yes",
                "--appendfsync", "always", "--maxmemory-policy", "noeviction", *options,
            ],
            folder / "redis.log",
            folder,
        )  # fmt: skip

    @property
    def url(self) -> str:
        """Where it listens."""
        return f"redis://{self.address}:{self.port}/0"

    def start(self) -> None:
        """Starts it, with the data that it had."""
        self.process.start(self._is_ready, _START_SECONDS)

    def _is_ready(self) -> bool:
        try:
            with redis.Redis(self.address, self.port, socket_timeout=1) as client:
                return bool(client.ping())
        except redis.RedisError:
            return False


@contextmanager
def redis_server(
    folder: Path, options: Sequence[str] = (), address: str = "127.0.0.1"
) -> Iterator[RedisServer]:
    """A running Redis, gone afterwards; skips, or fails in CI, where there is none."""
    server = RedisServer(folder, options, address)
    server.start()
    try:
        yield server
    finally:
        server.process.kill()


USER, PASSWORD = "tondo", "swordfish"


class GuardedRedis:
    """What makes a Redis listen with TLS, and let only USER in, with PASSWORD."""

    def __init__(self, folder: Path) -> None:
        self.port = free_port()
        self.certificates = certificates(folder)
        self.password_file = folder / "password"
        self.password_file.write_text(f"{PASSWORD}\n")
        self.options = [
            "--tls-port", str(self.port), "--tls-auth-clients", "no",
            "--tls-cert-file", str(self.certificates.server),
            "--tls-key-file", str(self.certificates.key),
            "--tls-ca-cert-file", str(self.certificates.authority),
            "--user", USER, "on", f">{PASSWORD}", "~*", "&*", "+@all",
        ]  # fmt: skip

    @property
    def url(self) -> str:
        """The address with everything but the password."""
        return f"{self.bare_url}?ssl_ca_certs={self.certificates.authority}"

    @property
    def bare_url(self) -> str:
        """The address for clients that know its certificate authority."""
        return f"rediss://{USER}@127.0.0.1:{self.port}/0"


SLOTS = 16_384


class RedisCluster:
    """Some Redis servers that share the slots of a cluster evenly."""

    def __init__(self, folder: Path, size: int, extra_options: Sequence[str] = ()) -> None:
        self.nodes = []
        self._share = -(-SLOTS // size)
        self._buses = [free_port() for _ in range(size)]
        for number, bus in enumerate(self._buses):
            (folder / str(number)).mkdir()
            options = ["--cluster-enabled", "yes", "--cluster-port", str(bus)]
            options += ["--cluster-node-timeout", "500", "--repl-diskless-sync-delay", "0"]
            self.nodes.append(RedisServer(folder / str(number), [*options, *extra_options]))

    @property
    def url(self) -> str:
        """Where one of them listens."""
        return self.nodes[0].url

    def start(self) -> None:
        """Starts the servers and makes them a cluster."""
        first, *others = self.nodes
        for number, node in enumerate(self.nodes):
            node.start()
            with redis.Redis(port=node.port) as client:
                own = range(SLOTS)[number * self._share : (number + 1) * self._share]
                client.execute_command("CLUSTER ADDSLOTS", *own)
                # Equal numbers would collide, and voters refuse a copy that missed the new ones.
                client.execute_command("CLUSTER SET-CONFIG-EPOCH", number + 1)
        for node in others:
            with redis.Redis(port=node.port) as client:
                client.execute_command("CLUSTER MEET", "127.0.0.1", first.port, self._buses[0])
        first.process.wait(lambda: all(map(self._is_whole, self.nodes)), _START_SECONDS)

    def owner(self, key: str) -> RedisServer:
        """The server that has a key."""
        with redis.Redis(port=self.nodes[0].port) as client:
            slot = client.execute_command("CLUSTER KEYSLOT", key)
        return self.nodes[slot // self._share]

    def copy(
        self, node: RedisServer, folder: Path, extra_options: Sequence[str] = ()
    ) -> RedisServer:
        """A new server with a copy of another one's keys, which takes over if that one dies."""
        options = ["--cluster-enabled", "yes", "--cluster-port", str(free_port())]
        # However long a crowded machine takes to notice the death, the copy is as good.
        options += ["--cluster-node-timeout", "500", "--cluster-replica-validity-factor", "0"]
        copy = RedisServer(folder, [*options, *extra_options])
        copy.start()
        with redis.Redis(port=node.port) as old, redis.Redis(port=copy.port) as new:
            name = old.execute_command("CLUSTER MYID").decode()
            new.execute_command("CLUSTER MEET", "127.0.0.1", node.port, self._bus(node))
            copy.process.wait(lambda: len(new.cluster("nodes")) > len(self.nodes), _START_SECONDS)
            new.execute_command("CLUSTER REPLICATE", name)
            copy.process.wait(lambda: new.info()["master_link_status"] == "up", _START_SECONDS)
            copy.process.wait(lambda: _epochs(new) == _epochs(old), _START_SECONDS)
        # The voters hear of the copy only from the server that is about to die.
        copy.process.wait(lambda: all(map(_knows_a_copy, self.nodes)), _START_SECONDS)
        return copy

    def move(
        self, key: str, target: RedisServer, halfway: Callable[[], object] = lambda: None
    ) -> None:
        """Moves a key's slot with all of its keys to another server, calling ``halfway`` midway."""
        source = self.owner(key)
        with redis.Redis(port=source.port) as old, redis.Redis(port=target.port) as new:
            slot = old.execute_command("CLUSTER KEYSLOT", key)
            names = [client.execute_command("CLUSTER MYID").decode() for client in (old, new)]
            new.execute_command("CLUSTER SETSLOT", slot, "IMPORTING", names[0])
            old.execute_command("CLUSTER SETSLOT", slot, "MIGRATING", names[1])
            keys = old.execute_command("CLUSTER GETKEYSINSLOT", slot, 1_000)
            if keys[1::2]:
                old.migrate("127.0.0.1", target.port, keys[1::2], 0, 10_000)
            halfway()
            while keys := old.execute_command("CLUSTER GETKEYSINSLOT", slot, 1_000):
                old.migrate("127.0.0.1", target.port, keys, 0, 10_000)
        for node in (target, source, *self.nodes):
            with redis.Redis(port=node.port) as client:
                client.execute_command("CLUSTER SETSLOT", slot, "NODE", names[1])

    def _bus(self, node: RedisServer) -> int:
        return self._buses[self.nodes.index(node)]

    def _is_whole(self, node: RedisServer) -> bool:
        with redis.Redis(port=node.port) as client:
            told = client.execute_command("CLUSTER INFO")
            return told["cluster_state"] == "ok" and len(client.cluster("nodes")) == len(self.nodes)


def _knows_a_copy(node: RedisServer) -> bool:
    with redis.Redis(port=node.port) as client:
        return any("slave" in other["flags"] for other in client.cluster("nodes").values())


def _epochs(client: redis.Redis) -> dict[str, str]:
    """The numbers that a server knows of those with slots."""
    nodes = client.cluster("nodes").values()
    return {node["node_id"]: node["epoch"] for node in nodes if node["slots"]}


@contextmanager
def redis_cluster(
    folder: Path, size: int = 3, options: Sequence[str] = ()
) -> Iterator[RedisCluster]:
    """A running Redis Cluster, gone afterwards."""
    cluster = RedisCluster(folder, size, options)
    try:
        cluster.start()
        yield cluster
    finally:
        for node in cluster.nodes:
            node.process.kill()


class RedisSentinel:
    """A Sentinel that monitors the first of ``nodes``. The others are its replicas."""

    def __init__(self, folder: Path, nodes: Sequence[RedisServer], down_after_ms: int) -> None:
        self.nodes, self.port = nodes, free_port()
        self.url = f"redis://127.0.0.1:{self.port}/1?sentinel=main"
        config = folder / "sentinel.conf"
        config.write_text(
            f"port {self.port}\nbind 127.0.0.1\n"
            f"sentinel monitor main 127.0.0.1 {nodes[0].port} 1\n"
            f"sentinel down-after-milliseconds main {down_after_ms}\n"
            "sentinel failover-timeout main 10000\n"
        )
        command = ["redis-server", str(config), "--sentinel"]
        self.process = ServerProcess(command, folder / "sentinel.log", folder)

    def primary_port(self) -> int:
        """The port of the current primary."""
        with redis.Redis(port=self.port) as client:
            return int(client.execute_command("SENTINEL MASTER", "main")["port"])

    def knows_all_replicas(self) -> bool:
        """Whether it is running and sees all replicas connected."""
        try:
            with redis.Redis(port=self.port, retry=None) as client:
                replicas = client.execute_command("SENTINEL SLAVES", "main")
        except redis.RedisError:
            return False
        return sum(r["master-link-status"] == "ok" for r in replicas) == len(self.nodes) - 1


@contextmanager
def redis_sentinel(
    folder: Path, replicas: int = 2, down_after_ms: int = 60_000
) -> Iterator[RedisSentinel]:
    """A running primary with its replicas and one Sentinel, gone afterwards."""
    with ExitStack() as stack:
        nodes: list[RedisServer] = []
        for number in range(replicas + 1):
            (folder / str(number)).mkdir()
            options = ["--repl-diskless-sync-delay", "0"]
            options += ["--replicaof", "127.0.0.1", str(nodes[0].port)] if nodes else []
            nodes.append(stack.enter_context(redis_server(folder / str(number), options)))
        with redis.Redis(port=nodes[0].port) as client:
            client.set("started", "")
            nodes[0].process.wait(lambda: client.wait(replicas, 100) == replicas, _START_SECONDS)
        sentinel = RedisSentinel(folder, nodes, down_after_ms)
        sentinel.process.start(sentinel.knows_all_replicas, _START_SECONDS)
        stack.callback(sentinel.process.kill)
        yield sentinel
