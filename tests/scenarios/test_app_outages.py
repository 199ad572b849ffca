"""Outages are on the home page while they last, and an overload does not block other teams."""

from __future__ import annotations

import os
import signal
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from itertools import cycle, islice
from pathlib import Path

import orjson
import pytest

from tests.scenarios.support import ALERT_S, RECOVERY_S, remote_team, stopped
from tests.support.app.installation import REPLICA, Installation, wait_until
from tests.support.app.shop import STREAM_WORKER, Body
from tests.support.app.traffic import Traffic

pytestmark = [pytest.mark.thorough, pytest.mark.disruptive, pytest.mark.timeout(600)]
MONITOR = """apiVersion: tondo/v1
kind: Monitor
metadata: {name: watch}
spec: {family: away.returns, window: 60d}
"""
ASKED = '{"entities": {"customer_id": "c1"}, "request": {"amount": 3.0, "items": 1}}'
NOTEBOOK = """
import os, tondo

store = tondo.connect(os.environ["TONDO_URL"], os.environ["TONDO_API_KEY"])
asked = [{"customer_id": "c1", "event_time": "2100-01-01T00:00Z", "amount": 3.0, "items": 1}]
assert store.join(asked, "return_risk").column("buying__orders_30d").to_pylist() == [0]
made = store.train("away.returns", rounds=4)
assert store.run(made["run"])["version"] == made["version"] == 3
assert store.models("away.returns")[-1]["primaryMetric"] == "auc"
assert "<html" in store.write_report("away.returns:3", "page.html").read_text()
assert store.check_monitor("watch")["rows"] > 0
"""


def test_a_killed_replica_is_told(platform: Installation, served: int) -> None:
    """Until Ray Serve has replaced it."""

    def killed() -> set[str]:
        """Kills one whenever there are two: a quiet machine replaces it between two looks."""
        if not (found := stopped(platform)):
            for pid in sorted(platform.pids(REPLICA))[1:]:
                os.kill(pid, signal.SIGKILL)
        return found

    found = wait_until(killed, ALERT_S, "it is on the home page")
    assert found == {"Platform/predictors"}
    wait_until(lambda: not stopped(platform), RECOVERY_S, "it is replaced")


def test_a_stopped_stream_is_told(platform: Installation, served: int) -> None:
    """A worker that no longer moves answers nobody, and looks alive to Ray."""
    worker = platform.pid(STREAM_WORKER)
    os.kill(worker, signal.SIGSTOP)
    try:
        found = wait_until(lambda: stopped(platform), ALERT_S, "it is on the home page")
        assert found == {"Source/orders"}
    finally:
        os.kill(worker, signal.SIGCONT)
    wait_until(lambda: not stopped(platform), 60, "it goes on")


def test_a_team_elsewhere_does_all_its_work(
    platform: Installation, bodies: Sequence[Body], tmp_path: Path
) -> None:
    """From its own tables to a served model, which it replaces while others overload the platform.

    The trainings come before the overload: they share nothing with the replicas but the cores.
    """
    team = remote_team(platform, tmp_path, "away")
    deploy_and_train(team)
    with overloaded(platform, bodies):
        assert "orders.csv" in team.tondo("features", "preview", "data/orders.csv")
        team.tondo("models", "promote", "away.returns:2", "--force", "--reason", "a test")
        team.tondo("wait", "Deployment/returns", "--for", "Steady")
        assert 0 < team.data("predict", "returns", "--json", ASKED)["predictions"][0] < 1
    team.tondo("rollout", "undo", "returns", "--reason", "a test")
    assert team.data("models", "show", "away.returns")["version"] == 1
    done = team.run(team.python, "-c", NOTEBOOK)
    assert done.returncode == 0, done.stderr


@contextmanager
def overloaded(platform: Installation, bodies: Sequence[Body]) -> Iterator[None]:
    """Adds connections until load is shed, because a faster machine needs more of them."""
    # Encoded once, or the client would be slower than the replicas.
    batch = orjson.dumps({"rows": list(islice(cycle(bodies), 10_000))})
    clients, statuses = [], Counter()
    with ExitStack() as stack:
        for connections in (8, 8, 16, 32, 64, 128):
            clients.append(stack.enter_context(Traffic(platform, [batch], connections, pause_s=0)))
            clients[-1].goes_on(3 * connections)
            statuses = Counter(answer.status for each in clients for answer in each.answers)
            if statuses[503]:
                break
        assert statuses[503], f"no load was shed: {statuses}"
        yield


def deploy_and_train(team: Installation) -> None:
    """By command line, with the names of its project."""
    (team.folder / "monitor.yaml").write_text(MONITOR)
    (served,) = team.data("deploy")["deployments"]
    assert served["version"] == "away.returns:1"
    run = team.data("train", "away.returns", "--set", "rounds=5")
    assert (run["phase"], run["version"]) == ("Succeeded", 2)
    assert team.data("runs", "show", run["run"])["parameters"]["rounds"] == 5
