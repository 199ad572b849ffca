"""The online store in a real Redis: the promises of every store, and what crashes may not do."""

from __future__ import annotations

import json
import secrets
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path
from unittest.mock import patch

import pytest
import redis
from hypothesis import given
from hypothesis import strategies as st

from tests.servers.redis import GuardedRedis, RedisServer, redis_server
from tests.support.app.installation import assert_eventually
from tests.support.features.copy_contract import CopyContract
from tests.support.features.freshness_contract import FreshnessContract
from tests.support.features.online_commands import (
    bring_and_get,
    installation,
    online_finding,
    states,
)
from tests.support.features.online_load import keeps_what_it_acknowledged, never_goes_back
from tests.support.features.online_promises import (
    FIRST,
    SECOND,
    THIRD,
    VIEW,
    OnlineStorePromises,
    one,
    published,
)
from tests.support.features.online_redis import wait_for
from tests.support.features.online_scripts import VIEWS, Script, run_beside, scripts
from tests.support.features.redis_parts import RedisPartsContract
from tests.support.features.refresh_contract import RefreshContract
from tests.support.features.refresh_kills import check_kills
from tondo.features.errors import BadInput, DamagedData, Unavailable
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Head, Version
from tondo.features.online.redis import RedisOptions, RedisStore, connect
from tondo.features.online.redis.heads import RedisHeadWriter
from tondo.features.online.redis.single_server import SingleServerStore
from tondo.features.online.redis.versions import BATCH_LIMITS, BatchLimits
from tondo.features.online.store import OnlineStore

pytestmark = pytest.mark.redis

_prefixes = (f"test{number}" for number in count())


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RedisServer]:
    """One Redis for the module; who breaks it has one of their own."""
    with redis_server(tmp_path_factory.mktemp("redis")) as started:
        yield started


@pytest.fixture
def own(tmp_path: Path) -> Iterator[RedisServer]:
    """A Redis for one test, to be killed and frozen."""
    with redis_server(tmp_path) as started:
        yield started


def opened(
    server: RedisServer,
    prefix: str = "one",
    deadline_s: float = 10.0,
    portion: BatchLimits = BATCH_LIMITS,
) -> RedisStore:
    """A store with connections of its own."""
    client = connect(RedisOptions(server.url, deadline_s))
    return RedisStore(client, prefix=prefix, portion=portion)


def raw(server: RedisServer) -> redis.Redis:
    """A client that looks behind the store's back."""
    return redis.Redis(port=server.port)


@pytest.fixture
def store(server: RedisServer) -> OnlineStore:
    """An empty store."""
    return opened(server, next(_prefixes))


class TestRedis(
    OnlineStorePromises, RefreshContract, CopyContract, FreshnessContract, RedisPartsContract
):
    """The promises of every store."""


@given(script=scripts, portion=st.sampled_from([BATCH_LIMITS, BatchLimits(cells=1)]))
def test_two_stores_one_behaviour(
    server: RedisServer, script: Script, portion: BatchLimits
) -> None:
    """Same answers and errors as in memory; a second store of the same Redis answers the same."""
    prefix, model = next(_prefixes), MemoryStore()
    run_beside(script, model, opened(server, prefix, portion=portion), opened(server, prefix))
    again = opened(server, prefix)
    assert [again.versions(view) for view in VIEWS] == [model.versions(view) for view in VIEWS]


def test_nothing_stays_of_what_was_dropped(own: RedisServer) -> None:
    """After versions are replaced, retried and dropped, Redis holds the current pieces alone."""
    store = opened(own)
    for number in range(1, 6):
        version = Version(VIEW, number, number, 2)
        store.write_tail(Version(VIEW, number, 77, 2), [(b"a", b"a failed try")])
        store.write_tail(version, [(b"b", b"replaced")])
        published(store, version)
        store.write_head(version, 1, [(b"a", b"head")], Head(1, 1, 1))
        for old in store.versions(VIEW)[1:]:
            store.drop(old)
    kinds = sorted(key.split(b":")[1] for key in raw(own).keys("*"))
    assert kinds == [b"changed", b"head", b"tail", b"versions"]
    assert one(store).heads == (None, b"head")


SECRET = b"secret-" + secrets.token_hex(16).encode()


def on_disk(folder: Path) -> list[str]:
    """The files of a Redis that have the secret; the log of the server is one of them."""
    return [path.name for path in sorted(folder.rglob("*"))
            if path.is_file() and SECRET in path.read_bytes()]  # fmt: skip


def test_what_is_erased_leaves_the_disk(own: RedisServer, tmp_path: Path) -> None:
    """Also what a dead writer had left; an erasure that was cut off is finished by the next one."""
    raw(own).config_set("save", "3600 1")
    raw(own).bgsave()
    store = opened(own)
    published(store, FIRST)
    store.write_tail(SECOND, [(SECRET, b"x"), (b"b", SECRET), (SECRET + b"2", b"y" * 500)])
    store.publish(SECOND)
    store.write_head(SECOND, 0, [(SECRET, b"head"), (b"c", b"head")], Head(1, 1, 1))

    def dies() -> Iterator[tuple[bytes, bytes]]:
        yield from [(SECRET, b"cell")] * 5_000
        raise KeyboardInterrupt

    with patch.object(SingleServerStore, "_discard"), pytest.raises(KeyboardInterrupt):
        store.write_tail(THIRD, dies())  # and cannot even tidy up
    with (
        patch(
            "tondo.features.online.redis.erasure.rewrite_persistence_files",
            side_effect=KeyboardInterrupt,
        ),
        pytest.raises(KeyboardInterrupt),
    ):
        store.erase(VIEW, [SECRET, SECRET + b"2", b"b"])
    own.process.kill()
    own.start()
    assert on_disk(tmp_path)
    assert opened(own).erase(VIEW, [SECRET]) == 0
    wait_for(lambda: not on_disk(tmp_path))
    again = opened(own)
    assert one(again, b"c").heads == (b"head", None)
    assert one(again, SECRET) == EntityCells(SECOND, None, (None, None), one(again, b"c").positions)
    kinds = {key.split(b":")[1] for key in raw(own).keys("*")}
    assert kinds == {b"changed", b"head", b"tail", b"versions"}


def test_erasure_fails_if_redis_cannot_rewrite_its_files(own: RedisServer) -> None:
    """Where files cannot be written anew the erasure fails, and says why."""
    store = opened(own)
    published(store, FIRST)
    raw(own).acl_setuser("default", enabled=True, commands=["-bgrewriteaof"])
    with pytest.raises(Unavailable, match="bgrewriteaof"):
        store.erase(VIEW, [b"a"])
    raw(own).acl_setuser("default", enabled=True, commands=["+bgrewriteaof"])
    assert store.erase(VIEW, [b"a"]) == 0


def test_an_unfinished_tail_goes_away_by_itself(own: RedisServer) -> None:
    """What a dead writer began expires; what is published never does."""
    store, client, seen = opened(own), raw(own), []

    def cells() -> Iterator[tuple[bytes, bytes]]:
        for number in range(5_000):
            yield b"%d" % number, b"cell"
        seen.extend((key, client.ttl(key)) for key in client.keys("*"))

    store.write_tail(FIRST, cells())
    assert [ttl > 0 for _, ttl in seen] == [True]
    store.publish(FIRST)
    assert {client.ttl(key) for key in client.keys("*")} == {-1}


def test_everything_acknowledged_survives_kill_9(own: RedisServer) -> None:
    """Killed in the middle of a flush and started again, Redis has every acknowledged one whole."""
    assert len(keeps_what_it_acknowledged(own, opened(own, portion=BatchLimits(cells=20)))) == 1


def test_a_silent_redis_is_unavailable_within_the_deadline(own: RedisServer) -> None:
    """Frozen, it is never taken for an empty store; thawed, it answers the same client again."""
    store = opened(own, deadline_s=0.5)
    published(opened(own), FIRST)

    def read_tail() -> bytes | None:
        with suppress(Unavailable):  # a busy machine can miss so short a deadline too
            return one(store).tail
        return None

    assert assert_eventually(read_tail, 30, "Redis answers") == b"tail 1"
    own.process.freeze()
    try:
        for ask in (
            lambda: one(store),
            lambda: store.versions(VIEW),
            lambda: store.publish(FIRST),
            lambda: store.drop(SECOND),
            lambda: store.write_tail(SECOND, [(b"a", b"")]),
            lambda: store.write_head(FIRST, 0, [], Head(1, 1, 1)),
        ):
            began = time.monotonic()
            with pytest.raises(Unavailable) as caught:
                ask()
            assert time.monotonic() - began < 3
            assert "reachable" in caught.value.hint
    finally:
        own.process.thaw()
    assert assert_eventually(read_tail, 30, "Redis answers again") == b"tail 1"


def test_a_lost_version_is_damage_and_not_absence(own: RedisServer) -> None:
    """A piece that Redis evicted, a cell that changed, a lost head: damage, for that view alone."""
    store, client = opened(own), raw(own)
    other = Version("other@1", 1, 0)
    published(store, FIRST, other)
    store.write_head(FIRST, 0, [(b"a", b"head")], Head(1, 1, 1))
    tails = {key: client.hgetall(key) for key in client.keys("*:tail:*")}
    mine = client.keys("*:head:*")[0]
    client.delete(mine)
    with pytest.raises(DamagedData):
        one(store)
    for key, fields in tails.items():
        client.hset(key, b"ca", fields[b"ca"][:-1] + b"\0")
    with pytest.raises(DamagedData):
        one(store, view="other@1")
    client.delete(*tails)
    with pytest.raises(DamagedData):
        store.publish(FIRST)
    with pytest.raises(DamagedData):
        one(store, b"never seen", view="other@1")
    client.flushall()
    with pytest.raises(DamagedData):
        one(store)


def test_a_redis_that_went_back_is_noticed(own: RedisServer) -> None:
    """A head that is older than what this writer wrote is not written on as if nothing was lost."""
    store, client = opened(own), raw(own)
    published(store, FIRST)
    store.write_head(FIRST, 0, [(b"a", b"one")], Head(1, 1, 1))
    (head,) = client.keys("*:head:*")
    before = client.hgetall(head)
    store.write_head(FIRST, 0, [(b"b", b"two")], Head(2, 2, 2))
    client.delete(head)
    client.hset(head, mapping=before)
    with pytest.raises(DamagedData, match="head"):
        store.write_head(FIRST, 0, [(b"a", b"three")], Head(3, 3, 3))
    restarted = opened(own)
    restarted.write_head(FIRST, 0, [(b"a", b"four")], Head(4, 4, 4))  # must not block the repair
    with pytest.raises(DamagedData):
        one(restarted, b"b")


def test_an_erasure_does_not_hide_a_lost_tail(own: RedisServer) -> None:
    store = opened(own)
    published(store, FIRST)
    store.write_head(FIRST, 0, [(b"b", b"head")], Head(1, 1, 1))
    raw(own).delete(*raw(own).keys("*:tail:*"))
    assert store.erase(VIEW, [b"b"]) == 1
    with pytest.raises(DamagedData):
        one(store)


def test_a_full_redis_says_so(own: RedisServer) -> None:
    """Without memory a write is Unavailable with the way out; reads go on; nothing is half."""
    store, client = opened(own), raw(own)
    published(store, FIRST)
    client.config_set("maxmemory", str(client.info("memory")["used_memory"] + (4 << 20)))
    with pytest.raises(Unavailable, match="cannot be reached") as caught:
        store.write_tail(SECOND, ((b"%d" % i, bytes(50_000)) for i in range(1_000)))
    assert "maxmemory" in caught.value.hint
    assert one(store).tail == b"tail 1"
    client.config_set("maxmemory", "0")
    published(store, SECOND)
    assert one(store).tail == b"tail 2"


def test_a_large_flush_does_not_hold_up_others(own: RedisServer) -> None:
    """No step of it takes as long as a request may wait; it is read whole or not at all."""
    raw(own).config_set("slowlog-log-slower-than", 500_000)
    store = opened(own, deadline_s=2.0)
    published(store, FIRST)
    for offset in (1, 2):
        cells = ((b"%d" % i, bytes([offset]) * 1_000) for i in range(50_000))
        store.write_head(FIRST, 0, cells, Head(offset, offset, offset))
        found = store.read([(VIEW, b"%d" % i) for i in range(0, 50_000, 99)], 9_000)
        assert {(each.positions[0].offset, each.heads[0]) for each in found} == {
            (offset, bytes([offset]) * 1_000)
        }
    assert raw(own).slowlog_get() == []


def test_large_cells_move_in_small_steps(own: RedisServer) -> None:
    """What one step copies is limited by its size, not only by its number of cells."""
    store = opened(own)
    published(store, FIRST)
    for offset in (1, 2):
        cells = ((b"%d" % i, bytes(1 << 19)) for i in range(100))
        store.write_head(FIRST, 0, cells, Head(offset, offset, offset))
    steps = raw(own).info("commandstats")["cmdstat_hscan"]["calls"]
    assert steps > 20
    assert one(store, b"99").heads[0] == bytes(1 << 19)


def test_a_writer_that_dies_in_a_large_flush_leaves_a_whole_head(own: RedisServer) -> None:
    """Before its last step nothing of the flush is read, then all; the next write tidies up."""
    by_portions = BatchLimits(cells=1)
    store = opened(own, portion=by_portions)
    published(store, FIRST)
    old, new = ([(key, word) for key in (b"a", b"b")] for word in (b"old", b"new"))
    store.write_head(FIRST, 0, old, Head(1, 1, 1))
    for step, expected in (("_cover", b"old"), ("_copied", b"new")):
        dying = opened(own, portion=by_portions)
        with (
            patch.object(RedisHeadWriter, step, side_effect=KeyboardInterrupt),
            patch.object(redis.Redis, "unlink"),
            pytest.raises(KeyboardInterrupt),
        ):
            dying.write_head(FIRST, 0, new, Head(2, 2, 2))
        assert [one(opened(own), key).heads[0] for key in (b"a", b"b")] == [expected] * 2
    assert len(raw(own).keys("*:head:*")) == 3
    store.write_head(FIRST, 0, [(b"a", b"newest")], Head(3, 3, 3))
    assert [one(store, key).heads[0] for key in (b"a", b"b")] == [b"newest", b"new"]
    assert store.erase(VIEW, [b"b"]) == 1
    assert len(raw(own).keys("*:head:*")) == 1


@pytest.mark.parametrize("portion", [BATCH_LIMITS, BatchLimits(cells=1)])
def test_two_owners_cannot_roll_a_head_back(server: RedisServer, portion: BatchLimits) -> None:
    """Writers of one head in any order: what was read last has the greatest offset so far."""
    prefix = next(_prefixes)
    owners = [opened(server, prefix, portion=portion) for _ in range(3)]
    never_goes_back(owners, opened(server, prefix), [b"a", b"b"])


def test_connects_with_tls_and_password(tmp_path: Path) -> None:
    """With TLS and a user's password, as managed ones demand; else the error says what to set."""
    guarded = GuardedRedis(tmp_path)
    secret, wrong = str(guarded.password_file), tmp_path / "wrong"
    wrong.write_text("sturgeon")
    with pytest.raises(BadInput, match="URL"):
        connect(RedisOptions("http://127.0.0.1"))
    with pytest.raises(BadInput, match="password"):
        connect(RedisOptions(guarded.url, password_file=str(tmp_path / "none")))
    with redis_server(tmp_path, guarded.options):
        store = RedisStore(connect(RedisOptions(guarded.url, 5.0, secret)))
        published(store, FIRST)
        assert one(store).tail == b"tail 1"
        for url, file, hint in (
            (guarded.url, str(wrong), "password"),
            (guarded.bare_url, secret, "ssl_ca_certs"),
            (guarded.url.replace("127.0.0.1", "localhost"), secret, "in the server's certificate"),
            (guarded.bare_url.replace("rediss:", "redis:"), secret, "rediss://"),
        ):
            with pytest.raises(Unavailable) as caught:
                RedisStore(connect(RedisOptions(url, 5.0, file))).versions(VIEW)
            assert hint in caught.value.hint, str(caught.value)


def test_passwords_are_not_printed(own: RedisServer) -> None:
    raw(own).config_set("requirepass", "swordfish")
    client = connect(RedisOptions(own.url.replace("//", "//:swordfish@")))
    texts = [repr(client), repr(client.options)]
    RedisStore(client).write_tail_parts(FIRST, lambda writer: texts.append(repr(writer)) or [])
    with pytest.raises(BadInput) as caught:
        RedisStore(own.url.replace("//", "//user:swordfish/@"))
    assert "swordfish" not in repr([*texts, caught.value])


def test_data_of_an_earlier_release_opens_and_refreshes(own: RedisServer) -> None:
    dump = json.loads((Path(__file__).parents[1] / "released" / "redis-v3.json").read_text())
    for command in dump:
        raw(own).execute_command(*(word.encode("latin-1") for word in command))
    store = opened(own)
    store.write_head(FIRST, 0, [(b"b", b"new head")], Head(6, 6, 6))
    store.update_tail(SECOND, FIRST, [(b"b", b"new")])
    store.publish(SECOND)
    assert [one(store, key).tail for key in (b"a", b"b")] == [b"old a", b"new"]
    positions = (Head(6, 6, 6), Head(0, None, FIRST.cut))
    assert one(store, at=FIRST.cut) == EntityCells(FIRST, b"old a", (b"old head", None), positions)


def test_the_commands_use_it_by_settings(own: RedisServer, tmp_path: Path) -> None:
    """Materialize, get and doctor work on it; without it values are errors, never "no events"."""
    platform = installation(tmp_path / "home", store="redis", redis_url=own.url)
    bring_and_get(platform)
    assert online_finding(platform) == ("ok", "writes to redis")
    own.process.kill()
    assert states(platform) == {"error"}
    assert online_finding(platform)[0] == "broken"
    own.start()
    assert "value" in states(platform)


def test_values_equal_the_oracle_after_kills(server, tmp_path):
    check_kills(55, tmp_path, partial(RedisStore, server.url, prefix="kills"))
