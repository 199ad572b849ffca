"""The event log on a real Redis: what every log promises, and what happens when the server dies."""

from __future__ import annotations

import secrets
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
import redis

from tests.contracts.event_log import *  # noqa: F403
from tests.contracts.event_log import closed_afterwards, numbered
from tests.contracts.event_log_erasure import *  # noqa: F403
from tests.contracts.event_log_servers import *  # noqa: F403
from tests.contracts.event_log_servers import TIMEOUT_S, Mortal, OpenLog
from tests.servers.redis import GuardedRedis, RedisServer, redis_server
from tests.support.app.installation import assert_eventually
from tondo.features.errors import Conflict, DamagedData, NotFound, Unavailable
from tondo.features.stream.redis import RedisLog
from tondo.features.stream.redis.erasure import StreamErasure
from tondo.features.system.clock import SystemClock
from tondo.features.testing import ManualClock

pytestmark = pytest.mark.redis


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RedisServer]:
    """A Redis for the promises that leave it alone."""
    with redis_server(tmp_path_factory.mktemp("redis")) as running:
        yield running


@pytest.fixture
def mortal(tmp_path: Path) -> Iterator[Mortal]:
    """A Redis that a test may kill."""
    with redis_server(tmp_path) as running:
        opening = partial(RedisLog, running.url, "log", clock=SystemClock(), timeout_s=TIMEOUT_S)
        with closed_afterwards(opening) as open_log:
            yield Mortal(running, open_log)


@pytest.fixture(scope="module")
def open_log(server: RedisServer) -> OpenLog:
    """Opens a log in Redis: its name is the prefix of its keys."""
    return partial(RedisLog, server.url)


@pytest.fixture
def copying() -> tuple[type, str]:
    """Copies events to another stream."""
    return StreamErasure, "_copied"


@pytest.fixture
def client(server: RedisServer) -> Iterator[redis.Redis]:
    """Somebody else at the same Redis."""
    with redis.Redis.from_url(server.url) as found:
        yield found


def test_what_was_trimmed_is_not_found(own: RedisLog, client: redis.Redis, name: str) -> None:
    """Retention takes events away from the front; all of them, and the count still goes on."""
    stream = f"{{{name}.0}}"
    client.xtrim(stream, minid="6-1", approximate=False)
    with pytest.raises(NotFound, match=r"Start reading at event 6\."):
        own.read(0, 5, 2)
    assert [event.offset for event in own.read(0, 6, 9)] == [6, 7, 8, 9]
    assert own.offset_at(0, 0) == 6
    client.xtrim(stream, maxlen=0, approximate=False)
    with pytest.raises(NotFound, match=r"Start reading at event 10\."):
        own.read(0, 9, 2)
    assert list(own.read(0, 10, 2)) == []
    assert own.offset_at(0, 0) == own.end(0) == 10
    assert own.append(0, numbered(10)) == 11
    assert [event.row["number"] for event in own.read(0, 10, 2)] == [10]


def test_what_is_erased_leaves_the_disk(tmp_path: Path) -> None:
    """A deletion alone would leave it in Redis' files; cut off there, the next call sees to it."""
    secret = secrets.token_hex(16)

    def held() -> bool:
        return any(secret.encode() in p.read_bytes() for p in tmp_path.rglob("*") if p.is_file())

    with redis_server(tmp_path) as running:
        with closing(RedisLog(running.url, "log", 2, ManualClock())) as log:
            for number in range(50):
                log.append(number % 2, [{"number": number, "card": secret if number < 9 else "x"}])
            with (
                patch(
                    "tondo.features.stream.redis.erasure.rewrite_persistence_files",
                    side_effect=KeyboardInterrupt,
                ),
                pytest.raises(KeyboardInterrupt),
            ):
                log.erase({0: range(5), 1: range(4)})
        running.process.kill()
        running.start()
        assert held()
        with closing(RedisLog(running.url, "log", 2, ManualClock())) as log:
            assert log.erase({}) == 0
            assert_eventually(lambda: not held(), 60, "the files are written anew")
            assert [e.offset for e in log.read(0, 0, 99) if e.erased] == [0, 1, 2, 3, 4]
            assert [e.row["number"] for e in log.read(1, 4, 99)] == list(range(9, 50, 2))
        with redis.Redis.from_url(running.url) as client:
            assert sorted(client.keys("*")) == [
                b"log", b"{log.0}", b"{log.0}.end", b"{log.1}", b"{log.1}.end",
            ]  # fmt: skip


def test_what_is_left_of_a_trimmed_log_is_erased(
    own: RedisLog, client: redis.Redis, name: str
) -> None:
    """Retention and erasure do not hinder each other."""
    client.xtrim(f"{{{name}.0}}", minid="6-1", approximate=False)
    assert own.erase({0: [2, 9, 6]}) == 2
    assert [(e.offset, e.erased) for e in own.read(0, 6, 9)] == [
        (6, True), (7, False), (8, False), (9, True),
    ]  # fmt: skip
    with pytest.raises(NotFound, match=r"Start reading at event 6\."):
        own.read(0, 5, 2)
    assert own.append(0, numbered(10)) == 11


def test_a_hole_is_damage(own: RedisLog, client: redis.Redis, name: str) -> None:
    """An event that somebody deleted is never skipped, wherever it stood."""
    client.xdel(f"{{{name}.0}}", "4-1", "9-1")
    assert len(own.read(0, 0, 4)) == 4
    assert len(own.read(0, 5, 9)) == 4
    for offset, limit in ((0, 5), (4, 1), (9, 1), (9, 9)):
        with pytest.raises(DamagedData, match=r"event [49] "):
            own.read(0, offset, limit)


@pytest.mark.parametrize("field", ["frame", "row"])
def test_changed_bytes_are_damage(
    server: RedisServer, client: redis.Redis, name: str, field: str
) -> None:
    """An event in another's place, or with another row, is told by its name."""
    with closing(RedisLog(server.url, name, 1, ManualClock())) as log:
        log.append(0, numbered(1, 2, 3))
        entries = client.xrange(f"{{{name}.0}}")
        client.delete(f"{{{name}.0}}")
        for number, (place, fields) in enumerate(entries):
            other = entries[max(number - 1, 0)][1][field.encode()]
            client.xadd(f"{{{name}.0}}", fields | {field.encode(): other}, id=place)
        with pytest.raises(DamagedData, match="event 1 "):
            log.read(0, 0, 9)


def test_an_append_that_is_sent_twice_is_made_once(server: RedisServer, name: str) -> None:
    """Its answer was lost, so the client sends it again: the log knows it by its first event."""
    with closing(RedisLog(server.url, name, 1, ManualClock())) as log:
        script, answers = log._script, []

        def twice(**given: Any) -> Any:
            answers.append(script(**given))
            return script(**given)

        log._script = twice  # type: ignore[assignment]
        assert log.append(0, numbered(1, 2)) == 2
        assert log.append(0, numbered(3)) == 3
        assert len(log.read(0, 0, 9)) == 3
        assert len(answers) == 2


def test_what_was_settled_cannot_be_made_any_more(server: RedisServer, name: str) -> None:
    """An append that comes late, after its maker gave up and settled, is not made."""
    with closing(RedisLog(server.url, name, 1, ManualClock())) as log:
        log.append(0, numbered(1))
        script, sent = log._script, []

        def lost(**given: Any) -> Any:
            sent.append(given)
            raise redis.TimeoutError

        log._script = lost  # type: ignore[assignment]
        with pytest.raises(Unavailable):
            log.append(0, numbered(2))
        log._script = script
        assert log.append(0, []) == 1
        assert script(**sent[0])[0] == 0
        assert log.append(0, numbered(3)) == 2
        assert script(**sent[0])[0] == 0
        assert [event.row["number"] for event in log.read(0, 0, 9)] == [1, 3]


def test_a_server_that_forgets_is_refused(tmp_path: Path) -> None:
    """One that acknowledges before it has written, or may throw keys away, unless told to."""
    with redis_server(tmp_path) as running, redis.Redis.from_url(running.url) as client:
        for setting, value, told in (
            ("appendfsync", "everysec", "appendfsync always"),
            ("appendonly", "no", "appendonly yes"),
            ("maxmemory-policy", "allkeys-lru", "noeviction"),
        ):
            client.config_set(setting, value)
            with pytest.raises(Conflict, match=told):
                RedisLog(running.url, "log", 1, ManualClock())
        with closing(RedisLog(running.url, "log", 1, ManualClock(), must_fsync=False)) as log:
            assert log.append(0, numbered(1)) == 1


def test_a_server_without_config_says_what_it_cannot_show(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """As managed ones are: told once what to set; what is known to be wrong is refused."""
    with (
        redis_server(tmp_path, ["--rename-command", "CONFIG", ""]) as running,
        redis.Redis.from_url(running.url) as client,
    ):
        for _ in range(2):
            with closing(RedisLog(running.url, "log", 1, ManualClock())) as log:
                log.append(0, numbered(1))
                assert log.erase({0: [0]}) in (0, 1)
        told = [record.getMessage() for record in caplog.records if record.name == "tondo.redis"]
        assert len(told) == 1
        assert "appendfsync always" in told[0]
        assert "appendonly" not in told[0]
        client.acl_setuser(
            "reader", enabled=True, nopass=True, keys=["*"], commands=["+@all", "-config"]
        )
        url = running.url.replace("redis://", "redis://reader@")
        RedisLog(url, "log", 1, ManualClock()).close()
    forgetful = ["--rename-command", "CONFIG", "", "--appendonly", "no"]
    (tmp_path / "forgetful").mkdir()
    with (
        redis_server(tmp_path / "forgetful", forgetful) as running,
        pytest.raises(Conflict, match="lacks appendonly yes"),
    ):
        RedisLog(running.url, "log", 1, ManualClock())


def test_a_guarded_server_lets_its_users_in(tmp_path: Path) -> None:
    """With TLS and a user's password, as managed ones demand; else the error says what to set."""
    guarded = GuardedRedis(tmp_path)
    secret, wrong = guarded.password_file, tmp_path / "wrong"
    wrong.write_text("sturgeon")
    with redis_server(tmp_path, guarded.options):
        with closing(RedisLog(guarded.url, "log", 1, ManualClock(), password_file=secret)) as log:
            assert log.append(0, numbered(1)) == 1
        for url, file, hint in (
            (guarded.url, wrong, "redis_password_file"),
            (guarded.bare_url, secret, "ssl_ca_certs"),
            (guarded.bare_url.replace("rediss:", "redis:"), secret, "rediss://"),
        ):
            with pytest.raises(Unavailable) as caught:
                RedisLog(url, "log", 1, ManualClock(), password_file=file)
            assert hint in caught.value.hint, str(caught.value)


def test_an_emptied_server_is_not_an_empty_log(own: RedisLog, client: redis.Redis) -> None:
    """If the log is gone, nobody is told that it has no events."""
    client.flushdb()
    for ask in (lambda: own.read(0, 0, 1), lambda: own.end(0), lambda: own.append(0, numbered(1))):
        with pytest.raises(Unavailable, match="no longer"):
            ask()


def test_replicas_are_waited_for(server: RedisServer, name: str, tmp_path: Path) -> None:
    """An append is acknowledged when the replica has it, which takes none itself."""
    with closing(RedisLog(server.url, name, 1, ManualClock(), timeout_s=1, replicas=1)) as log:
        with pytest.raises(Unavailable, match="0 replicas"):
            log.append(0, numbered(1))
        with redis_server(tmp_path) as copy, redis.Redis.from_url(copy.url) as client:
            with closing(RedisLog(copy.url, name, 1, ManualClock())) as wrong:
                client.replicaof("127.0.0.1", server.port)
                with pytest.raises(Unavailable):
                    wrong.append(0, numbered(1))
            with closing(
                RedisLog(server.url, name, 1, ManualClock(), timeout_s=20, replicas=1)
            ) as patient:
                assert patient.append(0, numbered(2)) == 2
            assert client.xlen(f"{{{name}.0}}") == 2


def test_a_key_of_somebody_else_is_left_alone(
    server: RedisServer, client: redis.Redis, name: str
) -> None:
    """A log does not begin in what is not one."""
    client.rpush(name, "a list")
    with pytest.raises(Conflict, match="used for something else"):
        RedisLog(server.url, name, 1, ManualClock())
    assert client.lrange(name, 0, -1) == [b"a list"]


def test_the_log_opens_and_erases_with_the_syntax_of_redis_6(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The installed server is newer, so its client refuses what Redis 6.0 would."""
    execute = redis.Redis.execute_command

    def as_redis_6(client: redis.Redis, command: str, *args: Any, **options: Any) -> Any:
        assert command != "CONFIG GET" or len(args) == 1
        assert command != "XRANGE" or args[1][:1] not in ("(", b"(")
        return execute(client, command, *args, **options)

    monkeypatch.setattr(redis.Redis, "execute_command", as_redis_6)
    with redis_server(tmp_path) as own, closing(RedisLog(own.url, "log", 1, SystemClock())) as log:
        log.append(0, numbered(1, 2, 3))
        assert log.erase({0: [1]}) == 1
        assert [event.row.get("number") for event in log.read(0, 0, 9)] == [1, None, 3]
