"""Ray Serve applications for the gateway benchmark: an echo baseline and the gateway."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from tondo.app.cluster.lifecycle.service.ports import find_free_port
from tondo.examples.bench.arms.echo import echo
from tondo.examples.bench.processes import HOST
from tondo.features.system.child_process import with_tondo_on_path
from tondo.features.system.ray_internals.start import start_private_ray
from tondo.genai_gateway.assembly import GatewayParts, open_gateway
from tondo.genai_gateway.clock import SystemClock
from tondo.genai_gateway.config import read_config
from tondo.genai_gateway.http import GatewayApp
from tondo.genai_gateway.keys import Caller, KeyAuthenticator, Limits, StaticKeyStore
from tondo.genai_gateway.on_ray import RayLedger, RayMetricsSink, find_ledger
from tondo.genai_gateway.records.metrics import MetricsRecorder
from tondo.serving.environment import serve_environment
from tondo.serving.web.response_buffering import enable_write_coalescing
from tondo.serving.web.shell import FastPathMiddleware

API_KEY = "bench-key"
MODEL_PATHS = {"m": "/64/20", "short": "/8/20", "burst": "/64/0"}
"""Maps model names to upstream paths, which encode word count and interval (ms)."""
_NAMESPACE = "tondo-bench"


class RawEcho:
    """The minimal Serve application."""

    def __init__(self) -> None:
        FastPathMiddleware.open(echo)

    def __serve_build_asgi_app__(self) -> object:
        """Returns the ASGI app for Ray Serve to mount."""
        return echo


def build(upstream: str, replica: str) -> GatewayApp:
    """Builds the gateway with an API key, rate limits, a budget and pattern guardrails.

    Serve calls this in the replica's process.
    """
    clock, metrics = SystemClock(), MetricsRecorder(RayMetricsSink())
    keys = StaticKeyStore({API_KEY: Caller("bench", "bench", limits=Limits(1e6, 10**9, 10**12))})
    parts = GatewayParts(
        replica=replica,
        doorkeeper=KeyAuthenticator(keys, clock),
        ledger=RayLedger(find_ledger(_NAMESPACE)),
        recorders=(metrics,),
        clock=clock,
        every_second=(metrics.flush,),
    )
    app = open_gateway(read_config(_gateway_config(upstream)), parts)
    enable_write_coalescing()
    FastPathMiddleware.open(app)
    return app


def _gateway_config(upstream: str) -> dict[str, Any]:
    return {
        "providers": {
            name: {"schema": "openai", "base_url": upstream + path, "private": True}
            for name, path in MODEL_PATHS.items()
        },
        "models": {
            name: {"targets": [{"provider": name, "model": "bench"}], "policy": "patterns"}
            for name in MODEL_PATHS
        },
        "prices": {
            name: {"input_usd_per_million": 1, "output_usd_per_million": 2} for name in MODEL_PATHS
        },
        "projects": {"bench": {"usd_per_month": 1e6, "requests_per_minute": 10**9}},
        "policies": {
            "patterns": {"steps": [{"step": "secrets", "action": "refuse"}, {"step": "pii"}]}
        },
    }


@contextmanager
def run_echo_and_gateway(folder: Path, upstream: str) -> Iterator[str]:
    """Runs the echo app and the gateway on a temporary Ray cluster and yields their base URL.

    Each application has one replica.
    """
    import ray
    from ray import serve

    from tondo.genai_gateway.on_ray import deploy, start_ledger

    port, min_port, saved_env = find_free_port(), find_free_port(), dict(os.environ)
    os.environ.update(
        with_tondo_on_path(os.environ)
        | serve_environment(
            str(folder),
            metrics_port=find_free_port(),
            stats_port=find_free_port(),
            fallback_ports=(find_free_port(), find_free_port()),
            ports=(min_port, min_port + 200),
        )
    )
    os.environ.pop("RAY_ADDRESS", None)
    try:
        start_private_ray(num_cpus=8, log_to_driver=False)
        serve.start(http_options={"host": HOST, "port": port})
        deployment = serve.deployment(name="Echo", ray_actor_options={"num_cpus": 0.5})
        serve.run(deployment(serve.ingress()(RawEcho)).bind(), name="echo", route_prefix="/echo")
        start_ledger(folder / "ledger.db", _NAMESPACE)
        deploy(partial(build, upstream))
        yield f"http://{HOST}:{port}"
    finally:
        if ray.is_initialized():  # or Serve would start a cluster to shut down
            serve.shutdown()
        ray.shutdown()
        os.environ.clear()
        os.environ.update(saved_env)
