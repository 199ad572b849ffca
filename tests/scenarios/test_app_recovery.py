"""Processes killed without warning under load: each comes back by itself, nothing is lost."""

from __future__ import annotations

import csv
import os
import signal
import subprocess
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

import httpx
import psutil
import pytest

from tests.installation import DEPLOYMENT, FAMILY, REPLICA, Installation, wait_until
from tests.traffic import Body, Traffic, streamed

PATIENCE = 240
"""What is quick on a machine with time for it may take minutes beside other tests."""
WRITER, CONTROL, LANDINGS = "tondo:predictions", "tondo:control", "tondo:stream:landings:0"

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(1200)]


def kill(pid: int) -> None:
    """Ends a process as a power cut would, and sees it gone."""
    process = psutil.Process(pid)
    os.kill(pid, signal.SIGKILL)
    wait_until(lambda: not process.is_running() or is_zombie(process), PATIENCE, f"{pid} is dead")


def is_zombie(process: psutil.Process) -> bool:
    """Whether it only waits to be reaped."""
    try:
        return process.status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


def comes_back(platform: Installation, name: str, dead: int) -> int:
    """Waits for an actor's next process."""
    pids = wait_until(lambda: platform.pids(name) - {dead}, PATIENCE, f"{name} is back")
    return int(pids.pop())


def running(platform: Installation) -> dict[str, tuple[str, str]]:
    """What ``tondo status`` says: desired and running, by process."""
    rows = platform.data("status")
    return {row["process"]: (row["desired"], row["running"]) for row in rows}


def two_replicas(platform: Installation, without: int) -> set[int]:
    """Waits for two replicas, none of which is that process, that HAProxy has found healthy."""
    found: set[int] = wait_until(
        lambda: p if len(p := platform.pids(REPLICA) - {without}) == 2 else None,
        PATIENCE,
        "two replicas",
    )
    wait_until(lambda: healthy(platform) == ["UP", "UP"], PATIENCE, "HAProxy finds both healthy")
    return found


def healthy(platform: Installation) -> list[str]:
    """What HAProxy's own page says of each replica; ``UP 1/2`` is one that has just failed."""
    port = platform.port("TONDO_SERVING_HAPROXY_STATS_PORT")
    page = httpx.get(f"http://127.0.0.1:{port}/stats;csv", timeout=30, trust_env=False).text
    rows = csv.DictReader(page.removeprefix("# ").splitlines())
    return [
        row["status"] for row in rows if row["svname"].startswith("SERVE_REPLICA_tondo-Predictor")
    ]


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
        lambda: running(platform)["predictor replicas"] == ("2", "2"),
        PATIENCE,
        "status says two of two",
    )


@pytest.mark.parametrize(
    "how",
    ["restart", *(pytest.param(how, marks=pytest.mark.release) for how in ("erase", "again"))],
)
def test_a_restart_replaces_all_processes_and_fails_no_request(
    platform: Installation, served: int, bodies: Sequence[Body], how: str
) -> None:
    """Only Ray keeps running. An erasure ends with a restart; one that was killed is repeated."""
    names = (REPLICA, CONTROL, WRITER, LANDINGS)
    before = {name: platform.pids(name) for name in names}
    tail = str(bodies[-1]["entities"]["tailnum"])
    others = [body for body in bodies if body["entities"]["tailnum"] != tail]
    with Traffic(platform, others, connections=6, pause_s=0.01) as traffic:
        traffic.goes_on(200)
        if how == "again":
            kill_a_restart(platform, before[CONTROL])
        if how == "erase":
            erase(platform, tail)
        else:
            assert "restarted" in platform.tondo("restart")
        traffic.goes_on(300)
        for name in names:
            count = len(before[name])
            wait_until(
                lambda name=name, count=count: len(platform.pids(name) - before[name]) == count,
                PATIENCE,
                f"{name} is new",
            )
        two_replicas(platform, without=0)
        traffic.goes_on(300)
    assert traffic.failures == {}
    assert traffic.versions == {served}
    assert not set().union(*before.values()) & set().union(*map(platform.pids, names))


def erase(platform: Installation, tail: str) -> None:
    """Erases an aeroplane, and sees that nothing is known of it."""
    key = f"tailnum={tail}"
    known = platform.data("features", "get", "tail_history:*", "--key", key)["values"]
    assert any(value is not None for value in known.values())
    proof = platform.data("features", "erase", "tail", "--key", key, "--yes")
    assert (proof["complete"], proof["left"], proof["rows"] > 0) == (True, [], True)
    gone = platform.data("features", "get", "tail_history:*", "--key", key)["values"]
    assert not any(gone.values())


def kill_a_restart(platform: Installation, control: set[int]) -> None:
    """Begins to replace the processes, and dies when the control loop is new."""
    with subprocess.Popen(
        [platform.python, "-m", "tondo", "restart"],
        cwd=platform.folder,
        env=dict(platform.environment),
    ) as restart:
        wait_until(lambda: not platform.pids(CONTROL) & control, PATIENCE, "it has begun")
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
            lambda: running(platform)[CONTROL] == ("up", "up"), PATIENCE, "status says it is up"
        )
        assert running(platform)[DEPLOYMENT] == (f"{FAMILY}@champion", f"version {served}")
        platform.tondo("models", "promote", f"{FAMILY}:{second}")
        traffic.answered_by(second)
    assert traffic.failures == {}
    assert traffic.versions == {served, second}


@pytest.mark.release
def test_a_rule_trains_once_although_the_loop_is_killed(
    platform: Installation, second: int, tmp_path: Path
) -> None:
    """Its decision is on record before the job starts: the next loop finishes it, and no more."""
    rule = tmp_path / "rule.yaml"
    rule.write_text(
        "apiVersion: tondo/v1\nkind: Rule\nmetadata: {name: again}\n"
        f"spec: {{given: {FAMILY}, when: labelled, then: retrain, cool_down: 0s}}\n"
    )
    platform.tondo("apply", str(rule), "--yes")
    platform.tondo("wait", "Rule/again", "--for", "Watching", "--timeout", "60")
    dead = platform.pid(CONTROL)
    platform.tondo("models", "label", f"{FAMILY}:{second}", "again=yes")
    wait_until(lambda: platform.data("audit", "--actor", "Rule/again"), PATIENCE, "it has decided")
    kill(dead)
    comes_back(platform, CONTROL, dead)

    def begun() -> list[str]:
        runs = platform.data("runs", "list", FAMILY)
        return [run["run"] for run in runs if run["why"].startswith("Rule/again")]

    (run,) = wait_until(begun, PATIENCE, "its training has begun")
    platform.tondo("runs", "cancel", run)
    platform.tondo("delete", "Rule/again", "--yes")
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
                lambda: list(notes.glob("*/batch.json")), PATIENCE, "a commit is in progress"
            )
            kill(dead)
            traffic.goes_on(100)
    comes_back(platform, WRITER, dead)
    assert traffic.failures == {}
    checked = platform.data("features", "check", "arrival_delay")
    assert checked["mismatches"] == 0
    assert checked["rows"] >= len(traffic.answers)
    assert checked["values"] > 10 * checked["rows"]
    answered = {answer.request_id for answer in traffic.answers}
    assert logged(platform.home, answered) == Counter(answered)


def online(platform: Installation) -> int:
    """How many landings of the last three hours the online store has of that airline."""
    keys = {"carrier": "ZZ", "origin": "JFK", "dest": "LAX", "tailnum": "N0ZZ"}
    fields = {"distance": 2475, "scheduled_minutes": 330, "scheduled_hour": 9}
    given = [f"--key={name}={value}" for name, value in keys.items()]
    given += [f"--request={name}={value}" for name, value in fields.items()]
    told = platform.data(
        "features", "get", "arrival_delay", *given, "--request=scheduled_weekday=1"
    )
    return int(told["values"]["carrier_delay__flights_3h"])


def test_a_killed_stream_worker_counts_every_event_once(
    platform: Installation, served: int
) -> None:
    """Events from before its death and from meanwhile: all online, each once in the lake."""
    from tondo.features.offline.iceberg import IcebergLake

    total, dead = 0, platform.pid(LANDINGS)
    for _ in range(2):
        streamed(platform, carrier="ZZ", first=total, count=100)
        kill(dead)
        streamed(platform, carrier="ZZ", first=total + 100, count=50)
        total += 150
        dead = comes_back(platform, LANDINGS, dead)
    wait_until(lambda: online(platform) == total, PATIENCE, f"{total} events are online")
    platform.tondo("features", "check", "arrival_delay")
    ids = IcebergLake(platform.home / "lake").scan("lake.landings", columns=["flight_id"])[0]
    seen = Counter(i for i in ids.to_pylist() if i.startswith("ZZ-"))
    assert seen == Counter(f"ZZ-{number}" for number in range(total))
    assert running(platform)[LANDINGS] == ("up", "up")
