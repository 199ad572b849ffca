"""Inspects and changes a running platform over HTTP, and kills its processes."""

from __future__ import annotations

import csv
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import httpx
import psutil

from tests.support.app.installation import REPLICA, Installation, wait_until
from tests.support.app.shop import DEPLOYMENT, FAMILY, PROJECT, Body
from tests.support.app.traffic import ask
from tondo.app.errors import Unavailable

CONTROL = "tondo:control"
RECOVERY_S = 90
"""How long the platform may take to replace a process."""
ALERT_S = 30
"""How long an outage may take to be reported; it takes ten seconds on an idle machine."""
OUTAGES = ("replicas", "store", "stream")


def apply(platform: Installation, kind: str, name: str, spec: Mapping[str, Any]) -> None:
    """Creates or changes a resource of the shop."""
    metadata = {"name": name, "project": PROJECT}
    resource = {"apiVersion": "tondo/v1", "kind": kind, "metadata": metadata, "spec": spec}
    platform.api._transport.connection.ask(
        "POST", "/apply", {"resources": [resource], "reason": "a test"}
    )


def change_deployment(platform: Installation, **changes: Any) -> None:
    """Changes fields in the spec of the shop's deployment."""
    spec = platform.api.resource("Deployment", FAMILY)["spec"]
    apply(platform, "Deployment", FAMILY, {**spec, **changes})


def wait_for(platform: Installation, address: str, condition: str, seconds: float = 60) -> None:
    """Waits like ``tondo wait``, until a resource is in a phase or a condition holds."""

    def holds() -> bool:
        resource = platform.api.resource(*address.split("/"))
        status = resource["status"]
        conditions = [each["type"] for each in status["conditions"] if each["status"]]
        is_current = status["observedGeneration"] >= resource["metadata"]["generation"]
        return is_current and condition in (status["phase"], *conditions)

    wait_until(holds, seconds, f"{address} is {condition}")


def serving(platform: Installation) -> int | None:
    """The version that the shop's deployment serves, if it is steady."""
    status = platform.api.resource("Deployment", FAMILY)["status"]
    return status["serving"]["version"] if status["phase"] == "Steady" else None


def running(platform: Installation) -> dict[str, tuple[str, str]]:
    """The desired and actual state of each process; empty while the control API is down."""
    try:
        return {row["process"]: (row["desired"], row["running"]) for row in platform.api.status()}
    except Unavailable:
        return {}


def stopped(platform: Installation, kinds: Collection[str] = OUTAGES) -> set[str]:
    """The resources that both the alerts and the home page name, by default for an outage."""
    with platform.client() as client:
        alerts = client.get("/api/v1/alerts").raise_for_status().json()
        home = client.get("/api/v1/home").raise_for_status().json()
    alerted = {a["resource"] for a in alerts if a["ended"] is None and a["kind"] in kinds}
    return alerted & {f"{row['kind']}/{row['name']}" for row in home["needed"]}


def haproxy_rows(platform: Installation, application: str = "tondo") -> list[dict[str, str]]:
    """HAProxy's statistics for each predictor replica of a Serve application."""
    port = platform.port("TONDO_SERVING_HAPROXY_STATS_PORT")
    page = httpx.get(f"http://127.0.0.1:{port}/stats;csv", timeout=30, trust_env=False).text
    rows = csv.DictReader(page.removeprefix("# ").splitlines())
    return [row for row in rows if row["svname"].startswith(f"SERVE_REPLICA_{application}-Pred")]


def both_replicas_are_up(platform: Installation) -> bool:
    """Whether HAProxy has two healthy replicas. It shows ``UP 1/2`` for one that just failed."""
    return [row["status"] for row in haproxy_rows(platform)] == ["UP", "UP"]


def is_healthy(platform: Installation, body: Body) -> bool:
    """Whether all processes run, no outage is reported, and version 1 answers a request."""
    with suppress(httpx.HTTPError, Unavailable), platform.client() as client:
        states = running(platform)
        processes = [state for name, state in states.items() if "/" not in name]
        return (
            DEPLOYMENT in states
            and all(desired == actual for desired, actual in processes)
            and serving(platform) == 1
            and len(platform.pids(REPLICA)) == 2
            and both_replicas_are_up(platform)
            and not stopped(platform)
            and ask(client, body).version == 1
        )
    return False


def kill(pid: int) -> None:
    """Kills a process with SIGKILL, and waits until it is dead."""
    process = psutil.Process(pid)
    process.kill()

    def is_dead() -> bool:
        try:
            return not process.is_running() or process.status() == psutil.STATUS_ZOMBIE
        except psutil.NoSuchProcess:
            return True

    wait_until(is_dead, 30, f"process {pid} is dead")


def comes_back(platform: Installation, name: str, dead: int) -> int:
    """Waits until an actor has a new process, and returns its id."""
    pids = wait_until(lambda: platform.pids(name) - {dead}, RECOVERY_S, f"{name} is back")
    return int(pids.pop())


def remote_team(platform: Installation, parent: Path, project: str) -> Installation:
    """A team that has a new project, a key and the platform's address, but not its home."""
    key = platform.api.create_key(project, role="owner", projects=[project])
    environment = {k: v for k, v in platform.environment.items() if "TONDO_" not in k}
    environment |= {"TONDO_URL": platform.http, "TONDO_API_KEY": key}
    Installation(environment, parent, platform.python).tondo("init", project)
    return Installation(environment, parent / project, platform.python)
