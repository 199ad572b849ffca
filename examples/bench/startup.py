"""Times a start of the platform, next to ``ray start`` with a minimal Serve application.

The benchmark uses its own home and ports, so it leaves a running platform alone.
"""

from __future__ import annotations

import resource
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

import httpx
import psutil

from tondo.app.cluster.lifecycle.service.head import await_head
from tondo.app.cluster.lifecycle.service.processes import cluster_processes, terminate_processes
from tondo.app.installation.cluster import Cluster
from tondo.app.installation.compose import Platform
from tondo.app.installation.http import open_client
from tondo.examples.bench.cpu import total_cpu_seconds
from tondo.examples.bench.deployed import require_cluster
from tondo.examples.bench.processes import HOST
from tondo.examples.bench.registry import BASELINES
from tondo.examples.bench.report import Json, build_report, resolve_size
from tondo.examples.bench.sandbox import Sandbox, assign_ports, create_sandbox

_RAY_PROGRAM = """
from ray.scripts.scripts import main
from tondo.features.system.ray_internals.start import disable_usage_reports
disable_usage_reports()
main()
"""
_ROUNDS = 3
_MODEL = "returns"
_BODY = {"entities": {"customer_id": "c1"}, "request": {"amount": 40.0, "items": 2}}
_BARE_APP = "tondo.examples.bench.arms.bare_serve"
Figures = dict[str, float]


def run(platform: Platform, size: int | None = None) -> Json:
    """Reports the medians of three alternating starts, with the template's model deployed.

    ``size`` is the number of predictions that check the platform after each start.
    """
    request_count = resolve_size(size, 100, 20, "requests")
    # Ray's sockets are in this folder, and their paths are limited to about 100 characters.
    with tempfile.TemporaryDirectory(prefix="tondo-", dir="/tmp") as folder:
        sandbox = create_sandbox(Path(folder))
        sandbox.run("tondo", "init", "shop")
        try:
            sandbox.run("tondo", "deploy", subfolder="shop")
        finally:
            sandbox.run("tondo", "down")
        rounds = [
            _time_platform(sandbox, request_count) | _time_bare_ray(sandbox) for _ in range(_ROUNDS)
        ]
    values = {name: round(statistics.median(r[name] for r in rounds), 2) for name in rounds[0]}
    values["prediction_errors"] = sum(figures["prediction_errors"] for figures in rounds)
    return build_report(
        "startup",
        seed=0,
        baseline=BASELINES["startup"],
        values=values,
        ratios={
            "first_prediction": values["first_prediction_s"] / values["bare_first_response_s"],
            "cpu": values["cpu_s"] / values["bare_cpu_s"],
        },
        packages=("ray",),
    )


def _time_platform(sandbox: Sandbox, request_count: int) -> Figures:
    platform, path = sandbox.platform(), f"/v1/models/{_MODEL}/predict"
    start_time, cpu_before = time.perf_counter(), _finished_commands_cpu_s()
    try:
        sandbox.run("tondo", "up")
        with open_client(platform) as client:
            client.post(path, json=_BODY).raise_for_status()
            first_prediction_s = time.perf_counter() - start_time
            cluster_cpu_s = _cluster_cpu_s(require_cluster(platform))
            cpu_s = cluster_cpu_s + _finished_commands_cpu_s() - cpu_before
            first_page = client.get("/api/console/").raise_for_status()
            errors = sum(client.post(path, json=_BODY).is_error for _ in range(request_count))
        start_time = time.perf_counter()
        sandbox.run("tondo", "predict", _MODEL, "--example", subfolder="shop")
        return {
            "first_prediction_s": first_prediction_s,
            "cpu_s": cpu_s,
            "first_page_s": sum(
                r.elapsed.total_seconds() for r in (*first_page.history, first_page)
            ),
            "predict_command_s": time.perf_counter() - start_time,
            "prediction_errors": errors,
        }
    finally:
        sandbox.run("tondo", "down")


def _time_bare_ray(sandbox: Sandbox) -> Figures:
    log_path = sandbox.folder / "bare-ray.log"
    http_port = sandbox.environment["TONDO_HTTP_PORT"]
    start_time, cpu_before = time.perf_counter(), _finished_commands_cpu_s()
    head, cluster = _start_bare_ray(sandbox, log_path)
    try:
        await_head(log_path, cluster)
        sandbox.run(_BARE_APP, cluster.address, http_port)
        httpx.get(f"http://{HOST}:{http_port}", trust_env=False, timeout=30).raise_for_status()
        return {
            "bare_first_response_s": time.perf_counter() - start_time,
            "bare_cpu_s": _cluster_cpu_s(cluster) + _finished_commands_cpu_s() - cpu_before,
        }
    finally:
        # `ray stop` would stop every cluster on this machine.
        terminate_processes(cluster_processes(cluster), grace_s=1.0)
        head.wait()


def _start_bare_ray(sandbox: Sandbox, log_path: Path) -> tuple[subprocess.Popen[bytes], Cluster]:
    ports = ("port", "dashboard-port", "dashboard-agent-listen-port", "ray-client-server-port")
    options = {
        **assign_ports(ports),
        "node-ip-address": HOST,
        "min-worker-port": 0,
        "max-worker-port": 0,
        "temp-dir": sandbox.folder,
    }
    command = [sys.executable, "-c", _RAY_PROGRAM, "start", "--head", "--block"]
    with log_path.open("wb") as log:
        head = subprocess.Popen(
            [*command, "--disable-usage-stats", *(f"--{k}={v}" for k, v in options.items())],
            env=sandbox.environment,
            cwd=sandbox.folder,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
    return head, Cluster(
        id=sandbox.folder.name,
        address=f"{HOST}:{options['port']}",
        dashboard="",
        home="",
        settings={},
        pid=head.pid,
        started_at=psutil.Process(head.pid).create_time(),
    )


def _finished_commands_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def _cluster_cpu_s(cluster: Cluster) -> float:
    seconds = 0.0
    for process in cluster_processes(cluster):
        with suppress(psutil.NoSuchProcess):  # such as an HAProxy that was just replaced
            seconds += total_cpu_seconds([process])
    return seconds
