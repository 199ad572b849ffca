"""A platform on machines that share no disk, each of which dies in turn."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import islice
from pathlib import Path

import httpx
import orjson
import pytest

from tests.support.app.drill import (
    LIST_IDS,
    VISITS_SOURCE,
    Company,
    all_servers,
    company,
    few_servers,
    orders,
    visit,
)
from tests.support.app.installation import assert_eventually, wait_until
from tests.support.app.launcher import Office, office
from tests.support.app.shop import Body
from tests.support.app.traffic import Pushing, Traffic
from tests.support.flights import fewer_flights
from tests.support.paths import ROOT
from tondo.examples.flights.replay import turns

PATIENCE = 300.0
PAUSE = 0.2
"""Two cores do the work of several machines, so little is asked of them."""
FLIGHTS_PAUSE = 3 * PAUSE
"""Flights have seven views, in Cassandra. More traffic would leave the training no CPU time."""

FAMILY = "flights.arrival_delay"
REPLAYED = datetime.fromisoformat("2013-11-02T04:00:00Z")
SHOP = f"""
tondo init "$0"
cat >> "$0/definitions.py" <<END
{VISITS_SOURCE}
END
tondo apply "$0" --yes
tondo features ingest orders "$0/data/orders.csv"
tondo features ingest returns "$0/data/returns.csv"
tondo train shop.returns --local --promote --set rounds=2
tondo features materialize buying
tondo features materialize returning
"""
"""Makes a small project with a poor model and a stream, while the platform is down."""
BETTER = ["rounds=1500", "report_every=150", "early_stopping=0", "eta=0.005", "max_depth=2"]
"""The parameters of a model that is better, and takes some seconds."""


def flights(sources: Path) -> Sequence[Body]:
    """Real requests of a day, all asked at its end."""
    day = turns(sources, REPLAYED - timedelta(days=1), REPLAYED)
    asked = (turn.request.body() for turn in day if turn.request is not None)
    return [{**body, "at": REPLAYED.isoformat()} for body in islice(asked, 200)]


def landing(carrier: str, number: int) -> dict[str, object]:
    """A landing of an airline a few minutes ago."""
    landed = datetime.now(UTC) - timedelta(minutes=5)
    return {
        "flight_id": f"{carrier}-{number}",
        "carrier": carrier,
        "tailnum": f"N0{carrier}",
        "origin": "JFK",
        "dest": "LAX",
        "arr_delay": float(number % 60),
        "landed_at": landed.isoformat(),
        "reported_at": (landed + timedelta(minutes=1)).isoformat(),
    }


class Unsafe:
    """The machines for requests that may not be repeated."""

    def __init__(self, machines: Company) -> None:
        self.client = partial[httpx.Client](machines.client, safe=False)


@pytest.mark.thorough
@pytest.mark.cluster
@pytest.mark.timeout(900)
def test_a_training_machine_and_the_head_may_die() -> None:
    """A machine loses its power, and its disk, while it trains; then that of Ray's head does.

    No prediction fails, no acknowledged event is lost or counted twice, and the training ends with
    a version that is served.
    """
    quick = {"TONDO_HTTP_API": "off", "TONDO_STREAM_LAND_S": "10"}
    with ThreadPoolExecutor(1) as beside, company(3, few_servers, **quick) as machines:
        shop = beside.submit(machines.run, 0, "sh", "-ec", SHOP, str(machines.disk / "shop"))
        machines.start_ray()
        shop.result()
        machines.run(0, "tondo", "up", "--address", machines.head)
        wait_until(lambda: is_whole(machines), PATIENCE, "all processes run")
        pushing = Pushing(Unsafe(machines), "QP", PAUSE, "/v1/sources/visits/events", visit)
        with Traffic(machines, orders(), pause_s=PAUSE, model="returns") as traffic, pushing:
            better = [f"--set={parameter}" for parameter in BETTER]
            trained = beside.submit(
                machines.run, 0, "tondo", "train", "shop.returns", "--job", "--promote", *better
            )
            trainer = wait_until(
                lambda: machines.that_runs("RayTrainWorker"), PATIENCE, "it trains"
            )
            machines.cut_power(trainer)
            assert not trained.done()
            replace(machines, trainer, traffic, pushing)
            trained.result()
            traffic.answered_by(2, seconds=PATIENCE)
            wait_until(lambda: is_whole(machines), PATIENCE, "all processes run again")
            machines.cut_power(0)
            replace(machines, 0, traffic, pushing)
            wait_until(lambda: is_whole(machines), PATIENCE, "all processes run with a new head")
        assert traffic.failures == {}
        assert traffic.versions == {1, 2}
        check_events(machines, pushing, "lake.visits", "visit_id")


@pytest.mark.thorough
@pytest.mark.cluster
@pytest.mark.timeout(900)
def test_ray_up_brings_everything_back() -> None:
    """It starts a platform on two machines over SSH, and a third one submits a training.

    Both answer predictions, also after `ray down` and `ray up`.
    """
    request = orders()[0]
    with office(few_servers) as here:
        here.ray("up", "--yes")
        here.run("tondo", "init", str(here.disk / "shop"))
        with here.dashboard():
            shop = f"--working-dir={here.disk / 'shop'}"
            here.run("ray", "job", "submit", shop, "--", "tondo", "deploy")
        answers = wait_until(lambda: all_answers(here, request), PATIENCE, "both answer")
        here.ray("down", "--yes")
        head, worker = here.platform
        assert not head.runs("raylet")
        wait_until(lambda: not head.runs("haproxy.cfg"), PATIENCE, "the head's HAProxy ends")
        # `ray up` returns before the worker is restarted, and its old processes still answer.
        old = worker.pids("haproxy.cfg")
        assert old
        here.ray("up", "--yes")
        wait_until(lambda: not old & worker.pids("haproxy.cfg"), PATIENCE, "its HAProxy ends")
        wait_until(lambda: all_answers(here, request), PATIENCE, "both answer again")
        assert [all_answers(here, request) for _ in range(10)] == [answers] * 10
        assert "Deployment/" in here.ray("exec", "tondo status -o json")


def all_answers(here: Office, request: Body) -> list[object]:
    """The predictions of all machines for this request; none if one does not answer."""
    answers = here.answers("returns", request)
    return answers if all(answers) else []


@pytest.mark.release
@pytest.mark.cassandra
@pytest.mark.cluster
@pytest.mark.timeout(1_800)
def test_each_machine_may_die(tmp_path: Path, flights_sources: Path) -> None:
    """The loop runs on flights while one machine after the other loses its power, and its disk.

    No prediction fails, no acknowledged event is lost or counted twice, and a training that was
    under way ends with a version that is served.
    """
    packages = os.pathsep.join([str(fewer_flights(tmp_path / "packages")), str(ROOT)])
    with ThreadPoolExecutor(1) as beside, company(4, all_servers) as machines:
        machines.start_ray()
        machines.run(0, "tondo", "up", "--address", machines.head)
        demo = machines.run(
            0, "tondo", "demo", "--days", "1", "--quick", "-o", "json", PYTHONPATH=packages
        )
        assert demo.startswith("{"), demo
        assert all(step["held"] for step in orjson.loads(demo)["steps"]), demo
        path = "/v1/sources/landings/events"
        pushing = Pushing(Unsafe(machines), "QP", FLIGHTS_PAUSE, path, landing)
        bodies = flights(flights_sources)
        with Traffic(machines, bodies, pause_s=FLIGHTS_PAUSE, model=FAMILY) as traffic, pushing:
            trained = beside.submit(
                machines.run,
                0,
                "tondo",
                "train",
                FAMILY,
                "--job",
                "--set",
                "baselines=none",
                "--promote",
            )
            for number in (3, 2, 1):
                wait_until(lambda: is_whole(machines), PATIENCE, "all processes run")
                machines.cut_power(number)
                replace(machines, number, traffic, pushing)
            trained.result()
            traffic.answered_by(2, seconds=PATIENCE)
            wait_until(lambda: is_whole(machines), PATIENCE, "all processes run")
            machines.cut_power(0)
            replace(machines, 0, traffic, pushing)
            wait_until(lambda: is_whole(machines), PATIENCE, "all processes run with a new head")
        assert traffic.failures == {}
        check_events(machines, pushing, "lake.landings", "flight_id")


def is_whole(machines: Company) -> bool:
    """Whether the platform is up, all processes run that should, and the model is served."""
    rows = orjson.loads(machines.run(0, "tondo", "status", "-o", "json"))
    processes = {row["process"]: row for row in rows}
    models = [processes.pop(name) for name in list(processes) if name.startswith("Deployment/")]
    return (
        processes["ray"]["running"] == "up"
        and all(row["running"] == row["desired"] for row in processes.values())
        and all(row["running"].startswith("version") and not row["why"] for row in models)
    )


def replace(machines: Company, lost: int, traffic: Traffic, pushing: Pushing) -> None:
    """Looks whether the others go on without a machine, and starts a new one in its place."""
    traffic.goes_on(seconds=PATIENCE)
    pushing.goes_on(seconds=PATIENCE)
    machines.join(lost)


def check_events(machines: Company, pushing: Pushing, table: str, column: str) -> None:
    """Waits until every acknowledged event is in the lake, and looks whether any is there twice."""

    def landed() -> Counter[str]:
        return Counter(machines.run(0, "python", "-c", LIST_IDS, table, column, "QP-").split())

    assert_eventually(lambda: pushing.acknowledged <= landed().keys(), PATIENCE, "all landed")
    assert set(landed().values()) == {1}
