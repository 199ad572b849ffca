"""Runs the MLflow server as a Ray Serve application under ``/mlflow``."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any

from ray import serve

from tondo.app.api.callers import Callers
from tondo.app.api.refusals import Refusals
from tondo.app.api.tracking.proxy import MLFLOW_PREFIX, Tracking
from tondo.app.api.tracking.recording import record_finished_run
from tondo.app.api.tracking.server import create_mlflow_app
from tondo.app.cluster.backup import open_primary_platform
from tondo.app.installation.home import Home
from tondo.app.installation.other_nodes import home_placement
from tondo.app.installation.services import MLFLOW
from tondo.features.system.ray_internals.serve import (
    bind_to_node_address,
    get_serve_applications,
    wait_for_proxies,
)
from tondo.serving.capacity.node_pools import UNRESERVED_NODE_SELECTOR

APP_NAME = MLFLOW.application
_POLL_INTERVAL_S = 0.1


class TrackingReplica:
    """The MLflow Serve deployment: one process, on the node that stores its files."""

    def __init__(self, home: str) -> None:
        bind_to_node_address()
        platform = open_primary_platform(home)
        mlflow_app = create_mlflow_app(platform.home.tracking)
        on_run_end = partial(record_finished_run, platform)
        self._app = Tracking(
            mlflow_app, platform, Callers(platform), Refusals(platform), on_run_end
        )

    def __serve_build_asgi_app__(self) -> object:
        """Returns the ASGI application for Ray Serve to mount."""
        return self._app


def deploy(home: str, timeout_s: float = math.inf) -> None:
    """Deploys or replaces the MLflow server, and waits until it is ready.

    Raises RuntimeError if it fails, or does not start within ``timeout_s``.
    """
    deployment = serve.deployment(
        name="Tracking",
        num_replicas=1,
        max_ongoing_requests=1_000,
        ray_actor_options={
            "num_cpus": 0,
            "label_selector": UNRESERVED_NODE_SELECTOR,
            **home_placement(Home(Path(home))),
        },
        graceful_shutdown_timeout_s=2,
        logging_config={"enable_access_log": False, "log_level": "WARNING"},
    )(serve.ingress()(TrackingReplica))
    target = serve.RunTarget(deployment.bind(home), APP_NAME, MLFLOW_PREFIX)
    serve.run_many([target], wait_for_applications_running=math.isinf(timeout_s))
    if math.isfinite(timeout_s):  # Serve's own wait has no timeout
        wait_until_running(lambda: get_serve_applications().get(APP_NAME, {}), timeout_s)
        wait_for_proxies()


def wait_until_running(get_application: Callable[[], Mapping[str, Any]], timeout_s: float) -> None:
    """Polls a Serve application until its status is RUNNING.

    Raises RuntimeError if the deployment fails or times out.
    """
    deadline = time.monotonic() + timeout_s
    while (details := get_application()).get("status") != "RUNNING":
        if details.get("status") == "DEPLOY_FAILED":
            messages = [deployment["message"] for deployment in details["deployments"].values()]
            raise RuntimeError(" ".join(messages) or details["message"])
        if time.monotonic() >= deadline:
            raise RuntimeError(f"the MLflow application did not start within {timeout_s:g} s")
        time.sleep(_POLL_INTERVAL_S)


def undeploy() -> None:
    """Stops the MLflow server without deleting its data."""
    serve.delete(APP_NAME)
