"""Measures the highest rate that holds p95 < 10 ms and p99 < 25 ms, under random arrivals.

The deployed flights model runs on the platform as it is configured. Its peers get the features in
the request. The 5,000 models, whose popularity follows Zipf's law, run in one replica without Ray,
behind a copy of the platform's HAProxy.
"""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from itertools import cycle, islice
from pathlib import Path
from urllib.parse import urlsplit

import numpy as np
import orjson

from tondo.app.installation.compose import Platform
from tondo.examples.bench.blocks.proxied import run_proxy
from tondo.examples.bench.cpu import serving_processes, steal_time_s
from tondo.examples.bench.deployed import deployed_target, require_cluster
from tondo.examples.bench.load import SEED, LoadTarget
from tondo.examples.bench.models import MODEL_COUNT, ZIPF_EXPONENT
from tondo.examples.bench.peer_servers import configure_baselines, load_champion
from tondo.examples.bench.processes import run_server
from tondo.examples.bench.registry import BASELINES
from tondo.examples.bench.report import Json, build_report, resolve_size
from tondo.examples.bench.steady_rate import measure_steady_rate
from tondo.examples.bench.synthetic_replicas import run_replica, write_installation

DURATION_S, _MIN_DURATION_S = 300, 10
_REQUESTS_PER_MODEL = 40
_PEERS = ("bare", "proxied_bare", "optimized", "mlserver")


def run(platform: Platform, size: int | None = None) -> Json:
    """Holds each rate for ``size`` seconds. Raises Unavailable or NotFound without the demo."""
    seconds = resolve_size(size, DURATION_S, _MIN_DURATION_S, "seconds")
    target, package = deployed_target(platform), load_champion(platform)
    steal_s, results = steal_time_s(), {"flights": _measure(target, seconds)}
    replicas = len(serving_processes(require_cluster(platform))["replicas"])
    with tempfile.TemporaryDirectory(prefix="tondo-bench-") as name:
        folder = Path(name)
        peers = configure_baselines(package, folder, platform.settings.bench.mlserver_python)
        for peer in (each for each in _PEERS if each in peers):
            with run_server(peers[peer].command, peers[peer].ready):
                results[peer] = _measure(peers[peer].target, seconds)
                if peer == "bare":
                    with _proxied(platform, folder, peers[peer].target) as proxied:
                        results["proxied_bare"] = _measure(proxied, seconds)
        with _many_models(folder / "models") as direct, _proxied(platform, folder, direct) as many:
            results["many_models"] = _measure(many, seconds)
    rates = {name: result["requests_per_s"] for name, result in results.items()}
    return build_report(
        "steady",
        seed=SEED,
        baseline=BASELINES["steady"],
        values={
            "seconds": seconds,
            "store": platform.settings.online.store,
            "replicas": replicas,
            "requests_per_s_per_replica": round(rates["flights"] / replicas),
            "stolen_cpu_s": round(steal_time_s() - steal_s, 2),
            **results,
        },
        ratios={
            f"rate_vs_{peer}": rates["flights"] / rates[peer] if rates.get(peer) else None
            for peer in _PEERS
        },
        packages=("ray", "onnxruntime"),
    )


def _measure(target: LoadTarget, seconds: float) -> Json:
    """Returns the steady rate, which is 0 if even a low one misses the limits."""
    if (run := measure_steady_rate(target, seconds)) is None:
        return {"requests_per_s": 0.0}
    machine_s = run["seconds"] * (os.process_cpu_count() or 1)
    return {
        "requests_per_s": run["requests_per_s"],
        **{f"{name}_ms": run[f"{name}_us"] / 1_000 for name in ("p50", "p95", "p99")},
        "client_cpu_share": round(run["client_cpu_s"] / machine_s, 3),
    }


@contextmanager
def _proxied(platform: Platform, folder: Path, target: LoadTarget) -> Iterator[LoadTarget]:
    (haproxy,), parts = (
        serving_processes(require_cluster(platform))["haproxy"],
        urlsplit(target.url),
    )
    with run_proxy(haproxy, folder, parts.port or 80) as url:
        yield replace(target, url=url.rstrip("/") + parts.path)


@contextmanager
def _many_models(folder: Path) -> Iterator[LoadTarget]:
    rows = write_installation(folder, copies=MODEL_COUNT)
    weights = 1.0 / np.arange(1, MODEL_COUNT + 1) ** ZIPF_EXPONENT
    count = _REQUESTS_PER_MODEL * MODEL_COUNT
    models = np.random.default_rng(SEED).choice(MODEL_COUNT, count, p=weights / weights.sum())
    bodies = [*islice(cycle(orjson.dumps({"entities": row}) for row in rows), count)]
    with run_replica(folder) as url:
        yield LoadTarget(url, bodies, paths=[f"/v1/models/model-{n}/predict" for n in models])
