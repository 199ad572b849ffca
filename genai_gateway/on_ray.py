"""Runs the gateway as a Ray Serve application under ``/llm``, with a named ledger actor."""

from __future__ import annotations

import gc
import math
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import ray
from ray import serve
from ray.util import metrics as ray_metrics
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

from tondo.features.system.ray_internals.serve import (
    delete_application,
    get_serve_applications,
    wait_for_proxies,
)
from tondo.genai_gateway.clock import SystemClock
from tondo.genai_gateway.money.ledger import Balance, Batch, BlockRequest, Grant, Ledger
from tondo.genai_gateway.money.sqlite import SqliteLedger
from tondo.genai_gateway.records.metrics import MetricsSink
from tondo.genai_gateway.upstreams.routing import Timeouts

if TYPE_CHECKING:  # balances are also read without the extra `llm`
    from tondo.genai_gateway.http import GatewayApp

APP_NAME = "tondo-llm"
REPLICA_CPUS = 0.5
DEPLOYMENT_NAME = "Gateway"
LEDGER_ACTOR_NAME = "tondo:ledger"
GatewayFactory = Callable[[str], "GatewayApp"]
_GC_THRESHOLD = 50_000
"""The number of new objects after which the garbage collector runs."""
_DRAIN_DELAY_S = 3.0
"""A stopping replica accepts requests for another 2 s, until every HAProxy is updated."""
_POLL_INTERVAL_S = 0.1
_MAX_IN_FLIGHT = 1024

_BUCKETS_MS = (0.5, 1, 2, 3, 5, 7.5, 10, 20, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 60_000)


class LedgerActor(SqliteLedger):
    """A Ray actor that hosts the SQLite ledger and recovers from its file after a restart."""

    def __init__(self, path: str) -> None:
        super().__init__(SystemClock(), Path(path))


class RayLedger(Ledger):
    """A ledger that forwards calls to the named actor."""

    def __init__(self, actor: Any) -> None:
        self._actor = actor

    async def grant(self, replica: str, asks: Sequence[BlockRequest]) -> list[Grant]:
        return await self._actor.grant.remote(replica, asks)  # type: ignore[no-any-return]

    async def report(self, replica: str, batch: Batch) -> None:
        await self._actor.report.remote(replica, batch)

    async def balances(self) -> list[Balance]:
        return await self._actor.balances.remote()  # type: ignore[no-any-return]


def start_ledger(path: Path, namespace: str) -> Any:
    """Returns the ledger actor, starting it on this node, next to its file, if needed."""
    this_node = NodeAffinitySchedulingStrategy(ray.get_runtime_context().get_node_id(), soft=False)
    actor = ray.remote(LedgerActor).options(
        name=LEDGER_ACTOR_NAME,
        namespace=namespace,
        lifetime="detached",
        get_if_exists=True,
        max_restarts=-1,
        max_task_retries=-1,
        num_cpus=0,
        scheduling_strategy=this_node,
    )
    return actor.remote(str(path))


def find_ledger(namespace: str) -> Any:
    """Returns the ledger actor. Raises ValueError if it is not running."""
    return ray.get_actor(LEDGER_ACTOR_NAME, namespace=namespace)


def stop_ledger(namespace: str) -> None:
    """Stops the ledger actor without deleting its database file."""
    ray.kill(find_ledger(namespace), no_restart=True)


def fetch_balances(namespace: str) -> list[Balance]:
    """Fetches all account balances from the ledger actor."""
    return ray.get(find_ledger(namespace).balances.remote(), timeout=10.0)  # type: ignore[no-any-return]


class GatewayReplica:
    """A Ray Serve replica that hosts one gateway instance."""

    def __init__(self, build: GatewayFactory) -> None:
        self._app = build(uuid4().hex[:12])
        # Ray and its libraries stay in memory: scanning them again and again would delay streams.
        gc.collect()
        gc.freeze()
        gc.set_threshold(_GC_THRESHOLD)

    def __serve_build_asgi_app__(self) -> object:
        """Returns the ASGI application for Ray Serve to mount."""
        return self._app

    async def check_health(self) -> None:
        """A no-op Ray Serve health check that succeeds whenever the process is responsive."""


def deploy(
    build: GatewayFactory,
    *,
    replicas: int = 1,
    placed: Mapping[str, Any] | None = None,
    timeout_s: float = math.inf,
    wait: bool = True,
) -> None:
    """Deploys or updates the gateway, and waits until only new replicas receive requests.

    Old replicas exit after finishing their responses. Raises RuntimeError if the new replicas do
    not start in time.

    Args:
        build: Creates a gateway from a replica name. It must be importable by the replicas.
        replicas: The number of replicas.
        placed: The Ray actor options for the replicas.
        timeout_s: The startup timeout, in seconds.
        wait: If false, returns as soon as the rollout has begun.
    """
    deployment = serve.deployment(
        name=DEPLOYMENT_NAME,
        num_replicas=replicas,
        max_ongoing_requests=_MAX_IN_FLIGHT,
        max_queued_requests=_MAX_IN_FLIGHT,
        ray_actor_options={"num_cpus": REPLICA_CPUS, **(placed or {})},
        health_check_period_s=1,
        # All new replicas start before an old one ends: that may take as long as its streams.
        max_surge_percent=100,
        graceful_shutdown_timeout_s=Timeouts().total(stream=True),
        logging_config={"enable_access_log": False, "log_level": "WARNING"},
    )(serve.ingress()(GatewayReplica))
    old_ids = _running_replica_ids(application_status())
    target = serve.RunTarget(deployment.bind(build), APP_NAME, "/llm")
    serve.run_many([target], wait_for_applications_running=False)
    if wait:
        _wait_for_rollout(old_ids, replicas, timeout_s)
        wait_for_proxies()


def _wait_for_rollout(old_ids: set[str], replicas: int, timeout_s: float) -> None:
    """Waits until the new replicas are running and the old ones stop accepting requests.

    Unlike Serve, this does not wait for open streams. Raises RuntimeError if no replica starts.
    """
    ready_at, deadline = 0.0, time.monotonic() + timeout_s
    while True:
        details = application_status()
        if details["status"] == "DEPLOY_FAILED":
            raise RuntimeError(details["deployments"][DEPLOYMENT_NAME]["message"])
        running_ids = _running_replica_ids(details)
        if len(running_ids) >= replicas and not running_ids & old_ids:
            ready_at = ready_at or time.monotonic()
            if details["status"] == "RUNNING" or time.monotonic() > ready_at + _DRAIN_DELAY_S:
                return
        elif time.monotonic() > deadline:
            raise RuntimeError(
                f"{len(running_ids)} of {replicas} replicas ready after {timeout_s:g} s"
            )
        time.sleep(_POLL_INTERVAL_S)


def undeploy(wait_s: float = 5.0) -> None:
    """Removes the gateway, aborting responses still in progress after ``wait_s`` seconds."""
    replicas = _replicas(application_status())
    delete_application(APP_NAME)
    deadline = time.monotonic() + wait_s
    while application_status()["status"] != "NOT_STARTED":
        for replica in replicas if time.monotonic() > deadline else ():
            with suppress(ValueError):
                ray.kill(ray.get_actor(replica["actor_name"], namespace="serve"))
        time.sleep(_POLL_INTERVAL_S)


def application_status() -> Mapping[str, Any]:
    """Returns Serve's status for the gateway and its replicas, including draining replicas."""
    default_status = {"status": "NOT_STARTED", "deployments": {}}
    details: dict[str, Any] = get_serve_applications().get(APP_NAME, default_status)
    return details


def _replicas(details: Mapping[str, Any]) -> list[dict[str, Any]]:
    return [r for d in details["deployments"].values() for r in d["replicas"]]


def _running_replica_ids(details: Mapping[str, Any]) -> set[str]:
    return {r["replica_id"] for r in _replicas(details) if r["state"] == "RUNNING"}


class RayMetricsSink(MetricsSink):
    """Exports metrics to Ray's Prometheus endpoint through ``ray.util.metrics``."""

    def __init__(self) -> None:
        self._counters: dict[str, ray_metrics.Counter] = {}
        self._histograms: dict[str, ray_metrics.Histogram] = {}

    def count(self, name: str, amount: int, labels: Mapping[str, str]) -> None:
        if name not in self._counters:
            self._counters[name] = ray_metrics.Counter(name, tag_keys=tuple(labels))
        self._counters[name].inc(amount, dict(labels))

    def observe(self, name: str, value: float, labels: Mapping[str, str]) -> None:
        if name not in self._histograms:
            self._histograms[name] = ray_metrics.Histogram(
                name, boundaries=list(_BUCKETS_MS), tag_keys=tuple(labels)
            )
        self._histograms[name].observe(value, dict(labels))
