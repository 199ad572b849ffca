"""The online store behind a real Redis Sentinel."""

import asyncio
import secrets
from functools import partial

import pytest
import redis

from tests.servers.redis import redis_sentinel
from tests.support.features.copy_contract import CopyContract
from tests.support.features.freshness_contract import FreshnessContract
from tests.support.features.online_commands import bring_and_get, installation, online_finding
from tests.support.features.online_promises import FIRST, VIEW, OnlineStorePromises, one, published
from tests.support.features.online_redis import folders_containing, wait_for
from tests.support.features.redis_parts import RedisPartsContract
from tests.support.features.redis_traffic import Traffic
from tests.support.features.refresh_contract import RefreshContract
from tests.support.features.refresh_kills import check_kills
from tondo.app.serving.llm.service.ledger import redis_ledger_config
from tondo.features.errors import DamagedData, Unavailable
from tondo.features.online.provenance import Head
from tondo.features.online.redis import RedisOptions, RedisStore, connect
from tondo.genai_gateway.money.redis import RedisLedger

pytestmark = pytest.mark.redis


@pytest.fixture(scope="module")
def sentinel(tmp_path_factory):
    with redis_sentinel(tmp_path_factory.mktemp("redis"), replicas=1) as running:
        yield running


@pytest.fixture
def store(sentinel):
    return RedisStore(connect(RedisOptions(sentinel.url, 10.0)), prefix=secrets.token_hex(8))


class TestSentinel(
    OnlineStorePromises, RefreshContract, CopyContract, FreshnessContract, RedisPartsContract
):
    pass


@pytest.mark.parametrize("is_planned", [False, True])
def test_failover_under_load_loses_nothing(tmp_path, is_planned):
    """After a planned failover, the old primary keeps accepting commands for some seconds."""
    with redis_sentinel(tmp_path, down_after_ms=2_000) as sentinel, asyncio.Runner() as runner:
        platform = installation(tmp_path / "home", store="redis", redis_url=sentinel.url)
        ledger = RedisLedger(redis_ledger_config(platform.settings))
        assert runner.run(ledger.balances()) == []
        with Traffic(partial(RedisStore, sentinel.url)).running() as traffic:
            if is_planned:
                with redis.Redis(port=sentinel.port) as client:
                    client.execute_command("SENTINEL", "FAILOVER", "main")
            else:
                sentinel.nodes[0].process.kill()
            wait_for(lambda: sentinel.primary_port() != sentinel.nodes[0].port)
        assert traffic.errors
        assert not any(isinstance(error, DamagedData) for error in traffic.errors)
        assert runner.run(ledger.balances()) == []
        runner.run(ledger.close())


def test_a_write_fails_while_a_replica_that_could_be_promoted_lags(tmp_path):
    with redis_sentinel(tmp_path) as sentinel:
        store = RedisStore(sentinel.url)
        published(store, FIRST)
        store.write_head(FIRST, 0, [], Head(1, 1, 1))
        sentinel.nodes[2].process.freeze()
        with pytest.raises(Unavailable, match="1 of 2 Redis replicas"):
            store.write_head(FIRST, 0, [], Head(2, 2, 2))
        sentinel.process.kill()
        assert one(store).tail == b"tail 1"


def test_erased_data_leaves_the_files_of_replicas(sentinel, store):
    secret, folder = secrets.token_bytes(16), sentinel.process.log.parent
    store.write_tail(FIRST, [(secret, b"cell")])
    wait_for(lambda: len(folders_containing(folder, secret)) == 2)
    assert store.erase(VIEW, [secret]) == 1
    wait_for(lambda: not folders_containing(folder, secret))


def test_the_url_setting_selects_sentinel_and_its_fallbacks(sentinel, tmp_path):
    not_a_sentinel = sentinel.nodes[1].url
    url = f"{not_a_sentinel}?sentinel=main&fallbacks=127.0.0.1:{sentinel.port}"
    platform = installation(tmp_path / "home", store="redis", redis_url=url)
    bring_and_get(platform)
    assert online_finding(platform) == ("ok", "writes to redis")


@pytest.mark.parametrize("query", ["", "?sentinel=misspelled"])
def test_a_wrong_url_has_a_hint(sentinel, query):
    with pytest.raises(Unavailable) as caught:
        RedisStore(f"redis://127.0.0.1:{sentinel.port}{query}").versions(VIEW)
    assert "?sentinel=" in caught.value.hint


def test_values_equal_the_oracle_after_kills(sentinel, tmp_path):
    check_kills(53, tmp_path, partial(RedisStore, sentinel.url, prefix="kills"))
