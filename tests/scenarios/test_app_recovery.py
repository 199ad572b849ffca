"""Processes killed without warning under load: each comes back by itself, nothing is lost."""

from __future__ import annotations

import subprocess
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

import httpx
import pytest

from tests.scenarios.support import (
    CONTROL,
    RECOVERY_S,
    apply,
    both_replicas_are_up,
    comes_back,
    kill,
    running,
    wait_for,
)
from tests.support.app.installation import REPLICA, Installation, assert_eventually, wait_until
from tests.support.app.shop import (
    DEPLOYMENT,
    EVENTS_PATH,
    FAMILY,
    FEATURES,
    SERVICE,
    STREAM_WORKER,
    Body,
    order,
    orders_in_lake,
    orders_in_log,
    stream_orders,
)
from tests.support.app.traffic import Pushing, Traffic

WRITER, APPENDER = "tondo:predictions", "tondo:events"

pytestmark = [pytest.mark.thorough, pytest.mark.disruptive, pytest.mark.timeout(600)]


def two_replicas(platform: Installation, without: int) -> set[int]:
    """Waits for two replicas, none of which is that process, that HAProxy has found healthy."""
    found: set[int] = wait_until(
        lambda: p if len(p := platform.pids(REPLICA) - {without}) == 2 else None,
        RECOVERY_S,
        "two replicas",
    )
    wait_until(lambda: both_replicas_are_up(platform), RECOVERY_S, "HAProxy finds both healthy")
    return found


def test_a_killed_replica_fails_no_request(
    platform: Installation, served: int, bodies: Sequence[Body]
) -> None:
    """Of two replicas each is killed in turn under load: no request fails, two are there again."""
    with Traffic(platform, bodies, connections=6, pause_s=0.01) as traffic:
        traffic.goes_on(200)
        for _ in range(2):
            dead = min(two_replicas(platform, without=0))
            kill(dead)
            traffic.goes_on(300)
            two_replicas(platform, without=dead)
            traffic.goes_on(300)
    assert traffic.failures == {}
    assert traffic.versions == {served}
    wait_until(
        lambda: running(platform).get("predictor replicas") == ("2", "2"),
        RECOVERY_S,
        "status says two of two",
    )


@pytest.mark.parametrize(
    "how",
    ["restart", pytest.param("again", marks=pytest.mark.release)],
)
def test_a_restart_replaces_all_processes_and_fails_no_request(
    platform: Installation, served: int, bodies: Sequence[Body], how: str
) -> None:
    """Only Ray keeps running. A restart that was killed is repeated."""
    names = (REPLICA, CONTROL, WRITER, STREAM_WORKER)
    before = {name: platform.pids(name) for name in names}
    with Traffic(platform, bodies, connections=6, pause_s=0.01) as traffic:
        traffic.goes_on(200)
        if how == "again":
            kill_a_restart(platform, before[CONTROL])
        assert "restarted" in platform.tondo("restart")
        traffic.goes_on(300)
        for name in names:
            count = len(before[name])
            wait_until(
                lambda name=name, count=count: len(platform.pids(name) - before[name]) == count,
                RECOVERY_S,
                f"{name} is new",
            )
        two_replicas(platform, without=0)
        traffic.goes_on(300)
    assert traffic.failures == {}
    assert traffic.versions == {served}
    assert not set().union(*before.values()) & set().union(*map(platform.pids, names))


def kill_a_restart(platform: Installation, control: set[int]) -> None:
    """Begins to replace the processes, and dies when the control loop is new."""
    with subprocess.Popen(
        [platform.python, "-m", "tondo", "restart"],
        cwd=platform.folder,
        env=dict(platform.environment),
    ) as restart:
        wait_until(
            lambda: not platform.pids(CONTROL) & control,
            RECOVERY_S,
            "it has begun",
            max_pause_s=0.2,
        )
        restart.kill()


def test_a_killed_control_loop_comes_back_and_goes_on(
    platform: Installation, served: int, second: int, movable: None, bodies: Sequence[Body]
) -> None:
    """Predictions continue without it; it comes back; an alias moved afterwards takes effect."""
    with Traffic(platform, bodies) as traffic:
        dead = platform.pid(CONTROL)
        kill(dead)
        traffic.goes_on(200)
        comes_back(platform, CONTROL, dead)
        wait_until(
            lambda: running(platform).get(CONTROL) == ("up", "up"),
            RECOVERY_S,
            "status says it is up",
        )
        assert running(platform)[DEPLOYMENT] == (f"{FAMILY}@champion", f"version {served}")
        platform.api.promote(f"{FAMILY}:{second}")
        traffic.answered_by(second)
    assert traffic.failures == {}
    assert traffic.versions == {served, second}


@pytest.mark.release
def test_a_rule_trains_once_although_the_loop_is_killed(
    platform: Installation, second: int
) -> None:
    """Its decision is on record before the job starts: the next loop finishes it, and no more."""
    spec = {"given": FAMILY, "when": "labelled", "then": "retrain", "cool_down": "0s"}
    apply(platform, "Rule", "again", spec)
    wait_for(platform, "Rule/again", "Watching")
    dead = platform.pid(CONTROL)
    platform.api.label(f"{FAMILY}:{second}", again="yes")
    wait_until(
        lambda: platform.api.audit(actor="Rule/again"),
        RECOVERY_S,
        "it has decided",
        max_pause_s=0.2,
    )
    kill(dead)
    comes_back(platform, CONTROL, dead)

    def begun() -> list[str]:
        runs = platform.api.runs(FAMILY)
        return [run["run"] for run in runs if run["why"].startswith("Rule/again")]

    (run,) = wait_until(begun, RECOVERY_S, "its training has begun")
    platform.api.cancel_run(run)
    platform.api.delete("Rule", "again")
    assert begun() == [run]


def logged(home: Path, wanted: set[str]) -> Counter[str]:
    """How often each of these requests is in the lake's prediction log."""
    from tondo.features.offline.iceberg import IcebergLake

    lake = IcebergLake(home / "lake")
    tables = [name for name in lake.tables() if name.startswith("lake.predictions_")]
    ids = [i for t in tables for i in lake.scan(t, columns=["request_id"])[0].to_pylist()]
    return Counter(i for i in ids if i in wanted)


def test_a_killed_prediction_writer_loses_nothing(
    platform: Installation, served: int, bodies: Sequence[Body]
) -> None:
    """Killed idle and in the middle of a commit: every answer is in the lake once, none twice.

    And what was served equals what offline makes of the same positions, value by value.
    """
    notes = platform.home / "run" / "predictions"
    with Traffic(platform, bodies) as traffic:
        traffic.goes_on(200)
        dead = platform.pid(WRITER)
        kill(dead)
        traffic.goes_on(100)
        for _ in range(2):
            dead = comes_back(platform, WRITER, dead)
            wait_until(
                lambda: list(notes.glob("*/batch.json")),
                RECOVERY_S,
                "a commit is in progress",
                max_pause_s=0.05,
            )
            kill(dead)
            traffic.goes_on(100)
    comes_back(platform, WRITER, dead)
    assert traffic.failures == {}
    checked = platform.data("features", "check", SERVICE)
    assert checked["mismatches"] == 0
    assert checked["rows"] >= len(traffic.answers)
    assert checked["values"] == FEATURES * checked["rows"]
    answered = {answer.request_id for answer in traffic.answers}
    assert logged(platform.home, answered) == Counter(answered)


def orders_online(platform: Installation, customer: str) -> int:
    """The number of a customer's orders according to the online store."""
    values = platform.api.get("buying:orders_30d", {"customer_id": customer})["values"]
    return int(values["buying__orders_30d"])


def test_a_killed_stream_worker_counts_every_event_once(
    platform: Installation, served: int
) -> None:
    """Events from before its death and from meanwhile: all online, each once in the lake."""
    total, dead = 0, platform.pid(STREAM_WORKER)
    for _ in range(2):
        assert stream_orders(platform, "ZZ", range(total, total + 100)) == 100
        kill(dead)
        assert stream_orders(platform, "ZZ", range(total + 100, total + 150)) == 50
        total += 150
        dead = comes_back(platform, STREAM_WORKER, dead)
    assert_eventually(
        lambda: orders_online(platform, "ZZ") == total, RECOVERY_S, f"{total} events are online"
    )
    platform.tondo("features", "check", SERVICE)
    assert orders_in_lake(platform, "ZZ") == Counter(f"ZZ-{number}" for number in range(total))
    assert running(platform)[STREAM_WORKER] == ("up", "up")


def test_an_acknowledged_event_is_there_once(platform: Installation) -> None:
    """The appender, the stream's worker and a replica die in turn while events are pushed.

    Nothing repeats an event by itself; one that was not acknowledged may be sent again.
    """
    with Pushing(platform, "QP") as pushing:
        pushing.goes_on()
        for named in (APPENDER, STREAM_WORKER):
            dead = platform.pid(named)
            kill(dead)
            comes_back(platform, named, dead)
            pushing.goes_on()
        kill(min(platform.pids(REPLICA)))
        pushing.goes_on()
    log, stands = orders_in_log(platform, "QP"), pushing.acknowledged
    assert max(log.values()) == 1
    assert stands <= log.keys() <= pushing.statuses.keys()
    left = [order("QP", int(name[3:])) for name in pushing.statuses.keys() - stands]
    with platform.client() as client:
        if left:
            wait_until(
                lambda: client.post(EVENTS_PATH, json={"events": left}).is_success, 60, "sent again"
            )
    stream_orders(platform, "QR", range(1))  # returns when all before it has landed
    assert orders_in_lake(platform, "QP") == Counter(pushing.statuses.keys())
    wait_until(lambda: len(platform.pids(REPLICA)) == 2, RECOVERY_S, "two replicas")
    assert running(platform)[APPENDER] == ("up", "up")


def test_a_leaked_operator_key_is_replaced(platform: Installation, bodies: Sequence[Body]) -> None:
    """Without a restart; the old one is refused at once, and the new one gets predictions."""
    leaked = platform.key
    platform.tondo("keys", "revoke", "operator")
    platform.tondo("up")
    assert platform.key != leaked
    path = f"/v1/models/{FAMILY}/predict"
    with platform.client(leaked) as old, platform.client() as new:
        asked = {"url": path, "json": bodies[0]}

        def all_answer(client: httpx.Client, status: int) -> bool:
            return all(client.post(**asked).status_code == status for _ in range(20))

        assert_eventually(lambda: all_answer(old, 401), 10, "every replica refuses the old key")
        wait_until(lambda: all_answer(new, 200), 10, "every replica accepts the new one")
