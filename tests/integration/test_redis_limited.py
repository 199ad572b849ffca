"""Every use of Redis, on servers that are full, restricted or managed by a provider."""

import asyncio
import secrets
from contextlib import ExitStack, closing
from functools import partial
from urllib.parse import urlsplit

import pytest
import redis

from tests.servers.redis import redis_cluster, redis_sentinel, redis_server
from tests.support.features.online_promises import FIRST, SECOND, THIRD, VIEW, one, published
from tests.support.features.online_redis import folders_containing, wait_for
from tondo.features.errors import Conflict, Unavailable
from tondo.features.online.provenance import Head, Version
from tondo.features.online.redis import RedisOptions, RedisStore, connect
from tondo.features.online.redis.cache import RedisTier
from tondo.features.online.redis.connection import connect_cluster
from tondo.features.stream.redis import RedisLog
from tondo.features.system.clock import SystemClock
from tondo.features.system.redis_server import FILES_NOT_REWRITTEN
from tondo.genai_gateway.money.redis import RedisLedger, RedisLedgerConfig

pytestmark = pytest.mark.redis

NAMES = [b"%d" % number for number in range(20)]
ITEMS = [(name, name, 600_000_000) for name in NAMES]


class Servers:
    """Opens Tondo's clients under a new prefix. Only the store supports Sentinel."""

    def __init__(self, url, nodes=()):
        self.nodes, self.prefix = nodes, secrets.token_hex(4)
        self.url = self.direct_url = url
        if nodes:
            self.url, self.direct_url = (u.replace("//", "//app:any@") for u in (url, nodes[0].url))

    def run(self, *command):
        replies = []
        for node in self.nodes:
            with redis.Redis(port=node.port) as client:
                replies.append(client.execute_command(*command))
        return replies

    def store(self):
        return RedisStore(connect(RedisOptions(self.url, 10.0)), prefix=self.prefix)

    def cache(self):
        options = RedisOptions(self.direct_url, 10.0)
        cluster = partial(connect_cluster, options)
        return RedisTier(connect(options), prefix=self.prefix, cluster=cluster)

    def log(self, **options):
        return closing(RedisLog(self.direct_url, self.prefix, 4, SystemClock(), **options))

    async def use_ledgers(self):
        for number in range(4):  # they are on different nodes of a cluster
            ledger = RedisLedger(RedisLedgerConfig(self.direct_url, str(number), deadline_s=10))
            assert await ledger.grant("replica", []) == []
            await ledger.close()


@pytest.fixture(scope="module", params=["single", "sentinel", "cluster"])
def running(request, tmp_path_factory):
    start = {
        "single": redis_server,
        "sentinel": partial(redis_sentinel, replicas=1),
        "cluster": partial(redis_cluster, size=2, options=["--cluster-node-timeout", "15000"]),
    }[request.param]
    with start(tmp_path_factory.mktemp("redis")) as started:
        nodes = getattr(started, "nodes", [started])
        for address in (started.url, *(node.url for node in nodes)):
            with redis.Redis(port=urlsplit(address).port) as client:
                client.execute_command("ACL", "SETUSER", "app", "on", "nopass", "~*", "+@all")
        yield started.url, nodes


@pytest.fixture
def servers(running):
    servers = Servers(*running)
    yield servers
    servers.run("CONFIG SET", "maxmemory", 0)
    servers.run("ACL", "SETUSER", "app", "+@all")


def test_a_full_store_reads_drops_and_erases(servers):
    store = servers.store()
    published(store, FIRST, SECOND, Version("other@1", 1, 0))
    store.write_head(SECOND, 1, [(name, name) for name in NAMES], Head(1, 1, 1))
    entities = [("other@1", b"a"), ("unknown@1", b"a"), (VIEW, b"a")]
    entities += [(VIEW, b"%d" % number) for number in range(9_000)]  # more than Lua can unpack
    expected = store.read(entities, 9_000)

    servers.run("CONFIG SET", "maxmemory", 1)
    servers.run("SCRIPT FLUSH")
    store = servers.store()
    with pytest.raises(Unavailable, match="Increase maxmemory"):
        published(store, THIRD)
    with pytest.raises(Unavailable, match="Increase maxmemory"):
        store.write_head(SECOND, 1, [(b"a", b"head")], Head(2, 2, 2))
    assert store.read(entities, 9_000) == expected

    def count_keys():
        return sum(db["keys"] for db in servers.run("INFO", "keyspace")[0].values())

    keys_before = count_keys()
    store.drop(FIRST)
    assert store.versions(VIEW) == (SECOND,)
    assert count_keys() < keys_before
    assert store.erase(VIEW, [b"a"]) == 1
    assert one(store).tail is None


def test_a_full_redis_serves_the_log_the_cache_and_budgets(servers):
    cache = servers.cache()
    cache.put(ITEMS)
    with servers.log() as log:
        log.append(0, [{"n": 1}])
    servers.run("CONFIG SET", "maxmemory", 1)
    with servers.log() as log:
        with pytest.raises(Unavailable, match="maxmemory"):
            log.append(0, [{"n": 2}])
        assert log.append(0, []) == 1
        assert [event.row for event in log.read(0, 0, 9)] == [{"n": 1}]
    cache.put([(b"new", b"", 600_000_000)])
    assert cache.get([*NAMES, b"new"]) == [*NAMES, None]
    asyncio.run(servers.use_ledgers())


def test_an_erasure_that_fills_redis_frees_its_copy_of_the_log(tmp_path):
    with redis_server(tmp_path) as server, Servers(server.url).log() as log:
        for _ in range(40):
            log.append(0, [{"text": secrets.token_hex(500)}] * 200)
        with redis.Redis(port=server.port) as client:
            client.config_set("maxmemory", client.info()["used_memory"] + (3 << 20))
            with pytest.raises(Unavailable, match="maxmemory"):
                log.erase({0: [0]})
            assert not client.keys("*.copy")
        assert log.append(0, [{}]) == 8_001


def test_everything_works_without_dangerous_commands(servers):
    servers.run("ACL", "SETUSER", "app", "-@dangerous")
    store, cache, secret = servers.store(), servers.cache(), secrets.token_hex(8)
    cache.put(ITEMS)
    assert cache.get(NAMES) == NAMES
    assert cache.clear() == len(NAMES)
    asyncio.run(servers.use_ledgers())
    store.write_tail(FIRST, [(b"a", secret.encode())])
    store.publish(FIRST)
    assert one(store).tail == secret.encode()
    with servers.log() as log:
        assert [log.append(partition, [{}]) for partition in range(4)] == [1] * 4
        assert (store.erase(VIEW, [b"a"]), log.erase({0: [0]})) == (1, 1)
        assert FILES_NOT_REWRITTEN in set(store.remains()) & set(log.remains())

        servers.run("ACL", "SETUSER", "app", "+@all")
        assert (store.erase(VIEW, [b"a"]), log.erase({0: [0]})) == (0, 0)
        assert FILES_NOT_REWRITTEN not in store.remains() + log.remains()
    folders = [node.process.log.parent for node in servers.nodes]
    wait_for(lambda: not any(folders_containing(folder, secret.encode()) for folder in folders))


def test_a_missing_permission_has_its_own_hint(servers):
    servers.run("ACL", "SETUSER", "app", "-@scripting")
    with pytest.raises(Unavailable, match="ACL of the Redis user"):
        published(servers.store(), FIRST)
    with servers.log() as log, pytest.raises(Unavailable, match="ACL of the Redis user"):
        log.append(0, [{}])


def test_an_erasure_reports_files_that_a_provider_does_not_let_it_rewrite(tmp_path):
    with redis_server(tmp_path, ["--rename-command", "BGREWRITEAOF", ""]) as server:
        store = Servers(server.url).store()
        published(store, FIRST)
        assert FILES_NOT_REWRITTEN not in store.remains()
        assert store.erase(VIEW, [b"a"]) == 1
        assert FILES_NOT_REWRITTEN in store.remains()


def test_clients_follow_the_address_of_a_managed_primary_without_files(tmp_path):
    """A link stands for the provider's DNS name. The old primary keeps its connections."""
    with ExitStack() as stack, asyncio.Runner() as runner:
        clients, ports, address = {}, {}, tmp_path / "s"
        for name in "ab":
            (tmp_path / name).mkdir()
            options = ["--unixsocket", "s", "--appendonly", "no", "--repl-diskless-sync-delay", "0"]
            for command in ("CONFIG", "BGREWRITEAOF", "BGSAVE"):
                options += ["--rename-command", command, ""]
            ports[name] = stack.enter_context(redis_server(tmp_path / name, options)).port
            clients[name] = stack.enter_context(redis.Redis(port=ports[name]))

        def promote(primary, replica):
            clients[primary].replicaof("NO", "ONE")
            clients[replica].replicaof("127.0.0.1", ports[primary])
            wait_for(lambda: clients[replica].info()["master_link_status"] == "up")
            address.unlink(missing_ok=True)
            address.symlink_to(tmp_path / primary / "s")

        promote("a", "b")
        servers = Servers(f"unix://{address}")
        with pytest.raises(Conflict, match=r"stream\.redis_must_fsync"):
            servers.log()
        log = stack.enter_context(servers.log(must_fsync=False, replicas=1))
        store, cache = servers.store(), servers.cache()
        ledger = RedisLedger(RedisLedgerConfig(servers.url))
        for version in (FIRST, SECOND):
            published(store, version)
            cache.put(ITEMS)
            assert runner.run(ledger.grant("replica", [])) == []
            assert log.append(0, [{}]) == version.number
            promote("b", "a")
        assert store.versions(VIEW) == (SECOND, FIRST)
        runner.run(ledger.close())
