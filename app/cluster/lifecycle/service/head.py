"""Configures and starts the Ray head process for ``tondo up``."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import psutil

from tondo.app.access.provider_secrets import save_provider_secrets
from tondo.app.cluster.lifecycle.service.ports import find_free_port
from tondo.app.errors import Unavailable
from tondo.app.installation.cluster import LOOPBACK_ONLY_ENV, Cluster, haproxy_binary
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.tls import tls_environment
from tondo.app.installation.variables import CLUSTER_VARIABLE
from tondo.features.system.child_process import with_tondo_on_path
from tondo.features.system.privacy import create_private_folder
from tondo.features.system.ray_internals.start import HEAD_PROGRAM, PRIVATE_FILES_ENV
from tondo.features.system.ray_token import ensure_private_token
from tondo.features.system.telemetry import NO_TELEMETRY_ENV
from tondo.serving.environment import TLS_ENV, WITHOUT_HAPROXY_ENV, serve_environment
from tondo.serving.tls.nodes import RAY_TLS_VARIABLES
from tondo.serving.tls.options import TLS_VARIABLE

_START_SECONDS = 90.0
_POLL_INTERVAL_S = 0.1
# Socket paths are limited to 97 characters; our folder, the node id and the socket name use 81.
_MAX_TEMP_DIR_LENGTH = 15
_READY_MARKER = "This command will now block"
_OVERRIDABLE_VARIABLES = (
    "RAY_GRAFANA_HOST",
    "RAY_PROMETHEUS_HOST",
    "RAY_SERVE_METRICS_EXPORT_INTERVAL_MS",
    "RAY_SERVE_REQUEST_LATENCY_BUCKETS_MS",
    "RAY_TRAIN_ENABLE_STATE_TRACKING",
    "RAY_prestart_worker_first_driver",
    "RAY_worker_maximum_startup_concurrency",
    "RAY_worker_niceness",
)
"""Environment variables for which the user's value takes precedence over Tondo's."""
_RAY_START_ARGS = ("start", "--head", "--block", "--disable-usage-stats")


def haproxy_folder(cluster_id: str) -> Path:
    """Returns the folder for HAProxy's sockets.

    It is in the temporary directory because socket paths are limited to 97 characters.
    """
    temp_dir = Path(tempfile.gettempdir())
    parent = temp_dir if len(str(temp_dir)) < _MAX_TEMP_DIR_LENGTH else Path("/tmp")
    return parent / f"tondo-{cluster_id}"


def head_environment(platform: Installation, cluster_id: str) -> dict[str, str]:
    """Returns the environment variables inherited by all cluster processes and jobs."""
    # Do not inherit another cluster's address.
    excluded_prefixes = ("TONDO_", "RAY_ADDRESS", "RAY_API_SERVER_ADDRESS", TLS_VARIABLE)
    home, training_settings = platform.home, platform.settings.training
    secrets = save_provider_secrets(home.gateway, home.provider_secrets, os.environ)
    excluded_secrets = secrets - set(training_settings.variables.split(","))
    inherited_variables = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(excluded_prefixes) and name not in excluded_secrets
    }
    serving_settings = platform.settings.serving
    serve_variables = serve_environment(
        str(haproxy_folder(cluster_id)),
        metrics_port=serving_settings.haproxy_metrics_port,
        stats_port=serving_settings.haproxy_stats_port,
        threads=serving_settings.haproxy_threads,
        ports=(serving_settings.first_replica_port, serving_settings.last_replica_port),
        fallback_ports=(find_free_port(), find_free_port()),
    )
    return {
        **NO_TELEMETRY_ENV,
        **with_tondo_on_path(inherited_variables),
        **PRIVATE_FILES_ENV,
        **serve_variables,
        # Only HAProxy calls the replicas, so they stay on loopback wherever it listens.
        **(TLS_ENV if haproxy_binary() and not platform.settings.http.is_local else {}),
        **tls_environment(platform.settings.tls, str(haproxy_folder(cluster_id)), is_cluster=False),
        **({} if haproxy_binary() else WITHOUT_HAPROXY_ENV),
        **client_environment(),
        CLUSTER_VARIABLE: cluster_id,
        "TONDO_HOME": str(platform.home.root),
        # So that `python` in a job is this interpreter.
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ.get('PATH', '')}",
        # Ray's own actors query the dashboard. Without this they take its address from a file that
        # another Ray on this machine may have written, and wait for that one.
        "RAY_API_SERVER_ADDRESS": f"http://127.0.0.1:{platform.settings.dashboard.port}",
        # Ray's dashboard lists training runs on the cluster, with their workers and logs.
        "RAY_TRAIN_ENABLE_STATE_TRACKING": "1",
        # Tondo has many actors that reserve no CPU. Ray logs a warning when the number of workers
        # exceeds four times this value.
        "RAY_worker_maximum_startup_concurrency": str(platform.settings.ray.num_cpus),
        # Otherwise the first connection waits for one worker process per CPU, needed or not.
        "RAY_prestart_worker_first_driver": "0",
        # `down` flushes memory to disk before it stops Ray; a drain would only add a delay.
        "RAY_GRACEFUL_SHUTDOWN_DRAIN_TIMEOUT_S": "0",
        "RAY_PROMETHEUS_HOST": platform.settings.metrics.prometheus_url,
        "RAY_GRAFANA_HOST": platform.settings.metrics.grafana_url,
        **{name: os.environ[name] for name in _OVERRIDABLE_VARIABLES if name in os.environ},
    }


def client_environment() -> dict[str, str]:
    """Returns the environment variables needed to connect and authenticate to the cluster.

    Unless the user has set a token or token path, Ray's default token file is used, so the Ray CLI
    only needs ``RAY_AUTH_MODE=token``.
    """
    names = ("RAY_AUTH_TOKEN_PATH", "RAY_AUTH_TOKEN", *RAY_TLS_VARIABLES)
    inherited_variables = {name: os.environ[name] for name in names if name in os.environ}
    auth_mode = os.environ.get("RAY_AUTH_MODE", "token")
    return {**LOOPBACK_ONLY_ENV, "RAY_AUTH_MODE": auth_mode, **inherited_variables}


def head_command(platform: Installation) -> list[str]:
    """Returns the ``ray start`` command, with explicit ports and bound to loopback only."""
    settings = platform.settings
    cpus = max(settings.ray.num_cpus, os.cpu_count() or 1)
    options = {
        "node-ip-address": "127.0.0.1",
        "port": settings.ray.port,
        "dashboard-host": "127.0.0.1",
        "dashboard-port": settings.dashboard.port,
        "dashboard-agent-listen-port": find_free_port(),
        "metrics-export-port": settings.metrics.port,
        "min-worker-port": 0,
        "max-worker-port": 0,
        "num-cpus": cpus,
        "object-store-memory": settings.ray.object_store_bytes,
        **({"temp-dir": settings.ray.temp_dir} if settings.ray.temp_dir else {}),
    }
    flags = [f"--{name}={value}" for name, value in options.items()]
    return [sys.executable, "-c", HEAD_PROGRAM, *_RAY_START_ARGS, *flags]


def ensure_token() -> None:
    """Lets this process authenticate to the cluster, with a new token if none is configured."""
    os.environ.update(client_environment())
    ensure_private_token()


def start_head(platform: Installation, cluster_id: str) -> psutil.Process:
    """Launches the Ray head in a new session. Call ``await_head`` to wait until it is ready."""
    create_private_folder(haproxy_folder(cluster_id))
    with platform.home.ray_log.open("wb") as log:
        process = subprocess.Popen(
            head_command(platform),
            env=head_environment(platform, cluster_id),
            cwd=platform.home.run,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
    return psutil.Process(process.pid)


def is_starting(log_path: Path, cluster: Cluster) -> bool:
    """Returns whether the head is still starting and has not yet timed out."""
    is_within_timeout = time.time() < cluster.started_at + _START_SECONDS
    return is_within_timeout and log_path.exists() and not _is_head_ready(log_path)


def _is_head_ready(log_path: Path) -> bool:
    return _READY_MARKER in log_path.read_text(errors="replace")


def await_head(log_path: Path, cluster: Cluster) -> None:
    """Waits until the Ray head is ready.

    Raises Unavailable if the process exits or startup times out.
    """
    deadline = time.monotonic() + _START_SECONDS
    while not _is_head_ready(log_path):
        if not cluster.is_alive():
            raise Unavailable(
                f"Ray did not start: {_last_line(log_path)}", f"See {log_path} for details."
            )
        if time.monotonic() > deadline:
            raise Unavailable(
                f"Ray did not start within {_START_SECONDS:.0f} s",
                f"Try again when this machine is less busy, or see {log_path} for details.",
            )
        time.sleep(_POLL_INTERVAL_S)


def _last_line(log_path: Path) -> str:
    lines = log_path.read_text(errors="replace").strip().splitlines()
    return lines[-1] if lines else "the process exited without output"
