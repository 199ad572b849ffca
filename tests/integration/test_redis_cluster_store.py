"""The online store on a real Redis Cluster."""

import secrets
import zlib
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from unittest.mock import patch

import pytest
import redis
from hypothesis import given

from tests.servers.redis import redis_cluster
from tests.support.features.copy_contract import CopyContract
from tests.support.features.freshness_contract import FreshnessContract
from tests.support.features.online_commands import bring_and_get, installation, online_finding
from tests.support.features.online_load import never_goes_back
from tests.support.features.online_promises import (
    FIRST,
    SECOND,
    THIRD,
    VIEW,
    OnlineStorePromises,
    one,
    published,
)
from tests.support.features.online_redis import folders_containing, wait_for
from tests.support.features.online_scripts import run_beside, scripts
from tests.support.features.redis_parts import RedisPartsContract
from tests.support.features.redis_traffic import ENTITIES, Traffic
from tests.support.features.refresh_contract import RefreshContract
from tests.support.features.refresh_kills import check_kills
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.app.monitoring.diagnostics.service import doctor
from tondo.features.errors import BadInput, DamagedData, Unavailable
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Head, Version
from tondo.features.online.redis import RedisOptions, RedisStore, connect
from tondo.features.online.redis.cluster.scripts import ERASE_CELLS
from tondo.features.online.redis.cluster.shards import hash_tags, shard_of
from tondo.features.online.redis.versions import BatchLimits

pytestmark = pytest.mark.redis

# A busy machine must not be mistaken for a failed node.
PATIENT = ("--cluster-node-timeout", "10000", "--rdbcompression", "no")


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory):
    with redis_cluster(tmp_path_factory.mktemp("redis"), options=PATIENT) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared_cluster):
    for node in shared_cluster.nodes:
        call(node, "FLUSHALL")
    return shared_cluster


@pytest.fixture
def store(cluster):
    return open_store(cluster.url)


def open_store(url, **options):
    return RedisStore(connect(RedisOptions(url, 10.0)), **options)


def call(node, *command):
    with redis.Redis(port=node.port) as client:
        return client.execute_command(*command)


def tag_of(key):
    return hash_tags()[shard_of(key)].decode()


@contextmanager
def losing_writes(node):
    """Afterwards, the node has the data that it had before, like a promoted replica that lagged."""
    with redis.Redis(port=node.port) as client:
        dumps = {key: client.dump(key) for key in client.scan_iter(count=1_000)}
        yield
        with client.pipeline(transaction=False) as pipe:
            pipe.flushall()
            for key, dump in dumps.items():
                pipe.restore(key, 0, dump)
            pipe.execute()


@contextmanager
def cluster_with_replica(folder, options=PATIENT):
    """Yields a cluster and a replica of its first node."""
    (folder / "replica").mkdir()
    with redis_cluster(folder, options=options) as cluster:
        replica = cluster.copy(cluster.nodes[0], folder / "replica", options)
        try:
            yield cluster, replica
        finally:
            replica.process.kill()


def assert_only_node_is_damaged(traffic, cluster, node):
    for entity in ENTITIES[:20]:
        if cluster.owner(tag_of(b"%d" % entity)) is node:
            with pytest.raises(DamagedData):
                traffic.read([entity])
        else:
            traffic.read([entity])
    with pytest.raises(DamagedData):
        traffic.read(ENTITIES[:20])


class TestCluster(
    OnlineStorePromises, RefreshContract, CopyContract, FreshnessContract, RedisPartsContract
):
    pass


@given(script=scripts)
def test_behaves_like_the_memory_store(shared_cluster, script):
    prefix = secrets.token_hex(8)
    stores = [open_store(shared_cluster.url, prefix=prefix) for _ in range(2)]
    run_beside(script, MemoryStore(), *stores)


def test_rival_writers_cannot_roll_a_head_back(cluster, store):
    never_goes_back([open_store(cluster.url) for _ in range(2)], store, [b"a"])


def test_many_partitions_start_at_once(store):
    version = Version(VIEW, 1, 1, 32)
    published(store, version)

    def start(partition):
        store.write_head(version, partition, [(b"a", b"%d" % partition)], Head(1, 1, 1))

    with ThreadPoolExecutor(32) as pool:
        list(pool.map(start, range(32)))
    assert one(store).heads == tuple(b"%d" % partition for partition in range(32))


def test_a_restricted_user_reaches_all_nodes(cluster, tmp_path):
    for node in cluster.nodes:
        call(node, "ACL", "SETUSER", "app", "on", ">swordfish", "~tondo:*", "+@all", "-@dangerous")
    (tmp_path / "password").write_text("swordfish")
    options = RedisOptions(cluster.url.replace("//", "//app@"), 10.0, str(tmp_path / "password"))
    store = RedisStore(connect(options))
    published(store, FIRST)
    assert one(store).tail == b"tail 1"
    for node in cluster.nodes:
        assert "app" in {client["user"] for client in call(node, "CLIENT LIST")}


def test_the_layout_is_stable():
    assert (shard_of(b"a"), zlib.crc32(b"".join(hash_tags()))) == (3, 306405472)


def test_cells_are_balanced_and_dropped_versions_leave_nothing(cluster, store):
    published(store, FIRST)
    store.write_head(FIRST, 0, [(b"a", b"head")], Head(1, 1, 1))
    store.write_tail(SECOND, [(b"%d" % number, b"") for number in range(9_000)])
    store.publish(SECOND)
    store.drop(FIRST)
    for node in cluster.nodes:
        with redis.Redis(port=node.port) as client:
            tails, views = client.keys("*:tail:*"), client.keys("*:view:*")
            assert client.dbsize() == 2 * len(views)
            assert 2_700 < sum(map(client.hlen, tails)) < 3_300
            assert set(map(client.ttl, tails)) == {-1}
            assert set(map(client.hlen, views)) == {3}


def test_a_read_sends_once_to_each_node_before_it_waits(cluster):
    traffic = Traffic(partial(open_store, cluster.url))
    for _ in range(3):
        traffic.refresh()
    traffic.read(ENTITIES)
    calls = []

    def spy(name):
        method = getattr(redis.Connection, name)
        return patch.object(redis.Connection, name, lambda *a: calls.append(name) or method(*a))

    with spy("send_packed_command"), spy("read_response"):
        traffic.read(ENTITIES)
    assert calls[:3] == ["send_packed_command"] * 3
    assert set(calls[3:]) == {"read_response"}


@pytest.mark.parametrize("node_index", range(3))  # one of them has the view's home shard
@pytest.mark.parametrize("loss", ["everything", "tail", "head", "flush", "refresh"])
def test_lost_data_is_an_error_until_a_refresh(cluster, node_index, loss):
    traffic, node = Traffic(partial(open_store, cluster.url)), cluster.nodes[node_index]
    traffic.refresh()
    traffic.read(ENTITIES)
    if loss == "everything":
        call(node, "FLUSHALL")
    elif loss in ("tail", "head"):
        for key in call(node, "KEYS", f"*:{loss}:*"):
            call(node, "DEL", key)
    else:
        with losing_writes(node):
            getattr(traffic, loss)()
    assert_only_node_is_damaged(traffic, cluster, node)
    traffic.flush()
    assert_only_node_is_damaged(traffic, cluster, node)
    traffic.refresh()
    traffic.read(ENTITIES)


@pytest.mark.parametrize("node_index", range(3))
def test_doctor_names_a_view_that_lost_data(cluster, tmp_path, node_index):
    settings = {
        "TONDO_HOME": str(tmp_path),
        "TONDO_ONLINE_STORE": "redis",
        "TONDO_ONLINE_REDIS_URL": cluster.url,
    }
    platform = Platform(load_settings(None, settings))
    published(platform.online_backend("redis"), FIRST)
    assert [check.state for check in doctor._online_store(platform)] == [doctor.OK]
    call(cluster.nodes[node_index], "FLUSHALL")
    *_, check = doctor._online_store(platform)
    assert check.state == doctor.BROKEN
    assert f"tondo features materialize {FIRST.view}" in str(check)


def test_a_restarted_writer_does_not_hide_a_lost_write(cluster, store):
    published(store, FIRST)
    store.write_head(FIRST, 0, [(b"a", b"old")], Head(1, 1, 1))
    with losing_writes(cluster.owner(tag_of(b"a"))):
        store.write_head(FIRST, 0, [(b"a", b"new")], Head(2, 2, 2))
    open_store(cluster.url).write_head(FIRST, 0, [], Head(3, 3, 3))
    with pytest.raises(DamagedData):
        one(open_store(cluster.url))
    with pytest.raises(DamagedData):
        store.publish(FIRST)


def test_a_lost_rollback_still_applies(cluster, store):
    published(store, FIRST, SECOND)
    assert one(store).version == SECOND
    with losing_writes(cluster.owner(tag_of(b"a"))):
        open_store(cluster.url).publish(FIRST)
    assert one(store).tail == b"tail 1"


def test_a_lost_batch_fails_a_load_even_if_the_count_is_right(cluster):
    def cells():
        yield b"a", b"old"
        with losing_writes(cluster.owner(tag_of(b"a"))):
            yield b"a", b"new"

    with pytest.raises(Unavailable, match="lost part"):
        open_store(cluster.url, portion=BatchLimits(cells=1)).write_tail(FIRST, cells())


def test_a_lost_erasure_does_not_serve_the_entity(cluster, store):
    store.write_tail(FIRST, [(b"a", b"secret"), (b"b", b"secret")])
    store.publish(FIRST)
    with losing_writes(cluster.owner(tag_of(b"a"))):
        store.erase(VIEW, [b"a"])
    assert store.erase(VIEW, [b"b"]) == 1
    with pytest.raises(DamagedData):
        one(store)


def test_an_interrupted_erasure_gives_no_partial_value(store):
    published(store, FIRST)
    store.write_head(FIRST, 0, [(b"a", b"head")], Head(1, 1, 1))
    pack = redis.Connection.pack_commands

    def fail_halfway(connection, commands):
        if ERASE_CELLS in commands[0] and b"ca" in commands[0]:
            commands = [commands[0], ("INTERRUPTED",)]
        return pack(connection, commands)

    with patch.object(redis.Connection, "pack_commands", fail_halfway), pytest.raises(Unavailable):
        store.erase(VIEW, [b"a"])
    with pytest.raises(Unavailable, match="unfinished"):
        one(store)
    assert store.erase(VIEW, [b"a"]) == 1
    assert (one(store).tail, one(store).heads) == (None, (None, None))


def test_erased_data_leaves_the_files_of_all_nodes(tmp_path):
    keys = [b"secret-%d" % number for number in range(30)]
    cells = [(key, b"cell") for key in keys]
    with cluster_with_replica(tmp_path) as (cluster, _):
        store = open_store(cluster.url)
        store.write_tail(FIRST, cells)
        store.write_head(FIRST, 0, cells, Head(1, 1, 1))

        def erase_during_load(write):
            part = write(cells)
            wait_for(lambda: len(folders_containing(tmp_path, b"secret-")) == 4)
            assert store.erase(VIEW, keys) == 60
            wait_for(lambda: not folders_containing(tmp_path, b"secret-"))
            return [part]

        with pytest.raises(Unavailable, match="lost part"):
            store.write_tail_parts(THIRD, erase_during_load)


def test_resharding_under_load_causes_no_errors(tmp_path):
    with (
        redis_cluster(tmp_path, options=PATIENT) as cluster,
        Traffic(partial(open_store, cluster.url)).running() as traffic,
    ):
        for tag in {tag_of(b"traffic@1"), *(tag.decode() for tag in hash_tags()[::8])}:
            target = cluster.nodes[cluster.nodes.index(cluster.owner(tag)) - 1]
            cluster.move(tag, target, halfway=traffic.make_progress)
    assert traffic.errors == []


def test_a_merge_copies_all_cells_of_a_shard_that_moves(tmp_path):
    keys = [key for n in range(128_000) if shard_of(key := b"%d" % n) == 0]
    with redis_cluster(tmp_path, options=PATIENT) as cluster:
        store = open_store(cluster.url)
        store.write_tail(FIRST, [(key, b"first") for key in keys])
        store.update_tail(SECOND, FIRST, [(b"x" + key, b"second") for key in keys])
        pack, targets = redis.Connection.pack_commands, [cluster.nodes[1]]

        def move_during_scan(connection, commands):
            if targets and commands[0][0] == b"HSCAN" and commands[0][2] != b"0":
                cluster.move(tag_of(keys[0]), targets.pop())
            return pack(connection, commands)

        with patch.object(redis.Connection, "pack_commands", move_during_scan):
            store.update_tail(THIRD, SECOND, [(b"a", b"third")])
        store.publish(THIRD)
        assert not targets
        assert {r.tail for r in store.read([(VIEW, key) for key in keys], 9_000)} == {b"first"}


@pytest.mark.parametrize("failure", ["kill", "freeze"])
def test_failover_under_load_gives_right_answers_or_errors(tmp_path, failure):
    with cluster_with_replica(tmp_path, ("--cluster-node-timeout", "2000")) as (cluster, replica):
        url = f"{cluster.url}?fallbacks=127.0.0.1:{cluster.nodes[1].port}"
        with Traffic(partial(RedisStore, url)).running() as traffic:
            getattr(cluster.nodes[0].process, failure)()
            wait_for(lambda: call(replica, "ROLE")[0] == b"master")
        assert traffic.errors
        assert RedisStore(url).views() == ("traffic@1",)


def test_failover_to_a_lagging_replica_is_detected(tmp_path):
    with cluster_with_replica(tmp_path) as (cluster, replica):
        traffic, (primary, *others) = Traffic(partial(open_store, cluster.url)), cluster.nodes
        traffic.refresh()
        wait_for(lambda: call(replica, "DBSIZE") == call(primary, "DBSIZE"))
        traffic.read(ENTITIES)
        call(replica, "CONFIG SET", "masterauth", "wrong", "masteruser", "nobody")
        call(primary, "CLIENT", "KILL", "TYPE", "replica")
        traffic.flush()
        primary.process.kill()
        call(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
        address = f"127.0.0.1:{replica.port}"
        wait_for(lambda: all(call(node, "CLUSTER NODES")[address]["slots"] for node in others))
        with pytest.raises(DamagedData, match="head"):
            traffic.read(ENTITIES)
        traffic.refresh()
        traffic.read(ENTITIES)


def test_the_url_setting_selects_the_cluster(cluster, tmp_path):
    platform = installation(tmp_path / "home", store="redis", redis_url=cluster.url)
    bring_and_get(platform)
    assert online_finding(platform) == ("ok", "writes to redis")


def test_a_prefix_with_a_hash_tag_is_rejected(cluster):
    with pytest.raises(BadInput, match="one node"):
        open_store(cluster.url, prefix="{tondo}").views()


def test_values_equal_the_oracle_after_kills(cluster, tmp_path):
    check_kills(52, tmp_path, partial(RedisStore, cluster.url))
