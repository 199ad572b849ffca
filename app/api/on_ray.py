"""Runs the control API on the cluster, as one Serve application."""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any

import httpx
import ray
from ray import serve
from ray.serve.config import AutoscalingConfig

from tondo.app.api.application import build_app
from tondo.app.api.auth_middleware import AsgiApp, Receive, Scope, Send
from tondo.app.api.problems import API_PREFIX
from tondo.app.api.readiness import wait_for_route
from tondo.app.api.recent_metrics import RecentMetrics
from tondo.app.backup.service.standby import open_primary_platform
from tondo.app.diagnostics.service.status import API_APP_NAME
from tondo.app.installation.cluster import Cluster
from tondo.app.installation.home import Home
from tondo.app.installation.other_nodes import home_placement
from tondo.features.system.clock import Clock
from tondo.features.system.ray_internals import bind_to_node_address

_SCRAPE_INTERVAL_S = 30.0
"""The metrics scrape interval. Each scrape costs Ray 0.4 s of CPU time."""
_START_TIMEOUT_S = 120.0
_ON_DEMAND_OPTIONS: Mapping[str, Any] = {
    "autoscaling_config": AutoscalingConfig(
        min_replicas=0, max_replicas=1, upscale_delay_s=0, downscale_delay_s=1e9
    )
}
_log = logging.getLogger("tondo.api")


class FullPathMiddleware:
    """ASGI middleware that restores the route prefix that Serve strips."""

    def __init__(self, app: AsgiApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handles one ASGI connection."""
        await self._app({**scope, "root_path": ""}, receive, send)


class ApiReplica:
    """The control API's Serve deployment: one process, separate from prediction replicas."""

    def __init__(self, home: str) -> None:
        bind_to_node_address()
        platform = open_primary_platform(home)
        app = build_app(platform)
        self._app = FullPathMiddleware(app)
        scrape_loop = partial(_run_scrape_loop, app.state.metrics, platform.clock)
        threading.Thread(target=scrape_loop, name="tondo:metrics", daemon=True).start()

    def __serve_build_asgi_app__(self) -> object:
        """Returns the ASGI application for Ray Serve to mount."""
        return self._app


def _run_scrape_loop(recent_metrics: RecentMetrics, clock: Clock) -> None:
    """Scrapes every node's Prometheus metrics in an endless loop."""
    timer = threading.Event()
    while True:  # scrape before sleeping, because the first sample is the baseline
        try:
            recent_metrics.add(_scrape_nodes(), clock.now())
        except Exception as error:  # e.g. a node has just left; the next scrape may succeed
            _log.info("failed to scrape metrics: %s", error)
        timer.wait(_SCRAPE_INTERVAL_S)


def _scrape_nodes() -> Iterator[str]:
    for node in ray.nodes():
        if node["Alive"]:
            url = f"http://{node['NodeManagerAddress']}:{node['MetricsExportPort']}/metrics"
            yield from httpx.get(url, timeout=_SCRAPE_INTERVAL_S, trust_env=False).text.splitlines()


def serve_api(cluster: Cluster, *, is_on_demand: bool) -> None:
    """Deploys the control API and waits until the proxy routes requests to it.

    If ``is_on_demand`` is true, the replica starts on the first request and then stays up. A
    startup timeout only logs a warning, because it must not block prediction serving.
    """
    deployment = serve.deployment(
        name="Api",
        **(_ON_DEMAND_OPTIONS if is_on_demand else {"num_replicas": 1}),
        max_ongoing_requests=1_000,  # most requests are long polls
        max_queued_requests=1_000,
        max_surge_percent=100,  # the new version is ready before the old one stops
        ray_actor_options={"num_cpus": 0, **home_placement(Home(Path(cluster.home)))},
        graceful_shutdown_timeout_s=2,
        logging_config={"enable_access_log": False, "log_level": "WARNING"},
    )(serve.ingress()(ApiReplica))
    target = serve.RunTarget(deployment.bind(cluster.home), API_APP_NAME, API_PREFIX)
    serve.run_many(
        [target],
        wait_for_ingress_deployment_creation=False,
        wait_for_applications_running=False,
    )
    if not wait_for_route(cluster.http, API_PREFIX, _START_TIMEOUT_S):
        _log.warning(
            "the control API is not available at %s after %g s. Run: tondo status",
            cluster.http,
            _START_TIMEOUT_S,
        )
