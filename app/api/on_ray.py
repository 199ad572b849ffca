"""Runs the control API on the cluster, as one Serve application."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import httpx
import ray
from ray import serve

from tondo.app.api.auth_middleware import AsgiApp, Message, Receive, Scope, Send
from tondo.app.api.problems import API_PREFIX
from tondo.app.api.readiness import wait_for_route
from tondo.app.api.recent_metrics import RecentMetrics
from tondo.app.cluster.backup import open_primary_platform
from tondo.app.installation.cluster import Cluster
from tondo.app.installation.home import Home
from tondo.app.installation.http import instance_header
from tondo.app.installation.other_nodes import home_placement
from tondo.app.monitoring.diagnostics import API_APP_NAME
from tondo.features.system.clock import Clock
from tondo.features.system.fast_imports import fast_imports
from tondo.features.system.ray_internals.serve import bind_to_node_address, get_serve_applications
from tondo.serving.capacity.node_pools import UNRESERVED_NODE_SELECTOR

_SCRAPE_INTERVAL_S = 30.0
"""The metrics scrape interval. Each scrape costs Ray 0.4 s of CPU time."""
_START_TIMEOUT_S = 120.0
_POLL_INTERVAL_S = 0.1
_log = logging.getLogger("tondo.api")


class FullPathMiddleware:
    """ASGI middleware that restores the route prefix that Serve strips."""

    def __init__(self, app: AsgiApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handles one ASGI connection."""
        await self._app({**scope, "root_path": ""}, receive, send)


class FirstRequestMiddleware:
    """ASGI middleware that sets an event once the application has handled a request."""

    def __init__(self, app: AsgiApp, event: threading.Event) -> None:
        self._app, self._event = app, event

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handles one ASGI connection."""
        await self._app(scope, receive, send)
        if scope["type"] == "http":
            self._event.set()


class LocalCommandMiddleware:
    """ASGI middleware that confirms to a local command that the API has its code and home."""

    def __init__(self, home: str, app: AsgiApp, app_for_others: AsgiApp) -> None:
        self._app, self._app_for_others = app, app_for_others
        self._header = tuple(part.encode() for part in instance_header(home))

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handles one ASGI connection."""

        async def send_with_header(message: Message) -> None:
            if message["type"] == "http.response.start" and message["status"] == 200:
                message["headers"] = [*message["headers"], self._header]
            await send(message)

        if self._header in map(tuple, scope.get("headers", ())):
            await self._app(scope, receive, send_with_header)
        else:
            await self._app_for_others(scope, receive, send)


class ApiReplica:
    """The control API's Serve deployment: one process, separate from prediction replicas."""

    def __init__(self, home: str) -> None:
        bind_to_node_address()
        with fast_imports():
            # Not at the top, because `tondo up` imports this module and needs none of the routes.
            from tondo.app.api.application import build_app

        platform = open_primary_platform(home)
        app = build_app(platform)
        # On a laptop, spend no CPU time on charts until somebody uses the API.
        should_scrape, http_settings = threading.Event(), platform.settings.http
        if http_settings.api == "on" or not http_settings.is_local:
            should_scrape.set()
        full_app = FullPathMiddleware(app)
        self._app = LocalCommandMiddleware(
            home, full_app, FirstRequestMiddleware(full_app, should_scrape)
        )
        scrape_loop = partial(_run_scrape_loop, app.state.metrics, platform.clock, should_scrape)
        threading.Thread(target=scrape_loop, name="tondo:metrics", daemon=True).start()

    def __serve_build_asgi_app__(self) -> object:
        """Returns the ASGI application for Ray Serve to mount."""
        return self._app


def _run_scrape_loop(recent_metrics: RecentMetrics, clock: Clock, start: threading.Event) -> None:
    """Scrapes every node's Prometheus metrics in an endless loop, once ``start`` is set."""
    start.wait()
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


def deploy_api(cluster: Cluster) -> None:
    """Deploys or updates the control API, without waiting for it."""
    deployment = serve.deployment(
        name="Api",
        num_replicas=1,
        max_ongoing_requests=1_000,  # most requests are long polls
        max_queued_requests=1_000,
        max_surge_percent=100,  # the new version is ready before the old one stops
        ray_actor_options={
            "num_cpus": 0,
            "label_selector": UNRESERVED_NODE_SELECTOR,
            **home_placement(Home(Path(cluster.home))),
        },
        graceful_shutdown_timeout_s=2,
        logging_config={"enable_access_log": False, "log_level": "WARNING"},
    )(serve.ingress()(ApiReplica))
    target = serve.RunTarget(deployment.bind(cluster.home), API_APP_NAME, API_PREFIX)
    serve.run_many(
        [target],
        wait_for_ingress_deployment_creation=False,
        wait_for_applications_running=False,
    )


def await_api(cluster: Cluster) -> None:
    """Waits until the control API is running and the proxy routes requests to it.

    A failure only logs a warning, because it must not block prediction serving.
    """
    deadline = time.monotonic() + _START_TIMEOUT_S
    while (status := _api_status()) == "DEPLOYING" and time.monotonic() < deadline:
        time.sleep(_POLL_INTERVAL_S)
    remaining_s = deadline - time.monotonic()
    if status != "RUNNING" or not wait_for_route(cluster.http, API_PREFIX, remaining_s):
        _log.warning("the control API is not available at %s. Run: tondo status", cluster.http)


def _api_status() -> str:
    status: str = get_serve_applications().get(API_APP_NAME, {}).get("status", "")
    return status
