"""Measures a request for the best ten items: the index's recall, CPU time and latency."""

from __future__ import annotations

import tempfile
from dataclasses import replace
from pathlib import Path
from statistics import median

from tondo.app.installation.compose import Platform
from tondo.examples.bench.deployed import require_cluster
from tondo.examples.bench.load import (
    MAX_CONNECTIONS,
    LoadTarget,
    OpenLoopLoad,
    require_complete,
    run_closed_loop,
    run_open_loop,
)
from tondo.examples.bench.recommendations.in_process import BODIES, PATH, measure_in_process
from tondo.examples.bench.recommendations.shop import SEED, TRAINING_ITEMS, build_shop
from tondo.examples.bench.registry import BASELINES
from tondo.examples.bench.report import Json, build_report, resolve_size
from tondo.examples.bench.sandbox import Sandbox, create_sandbox

_ITEMS, _ROUNDS, _SECONDS = 1_000_000, 5, 5.0
_TARGETS = {"recall_vs_exact": "≥ 0.95", "cpu_vs_search_and_xgboost": "≤ 2", "p95_ms": "≤ 10"}
SETTINGS = {"TONDO_SERVING_REPLICAS": "1", "TONDO_ONLINE_CACHE_S": "3600"}


def run(platform: Platform, size: int | None = None) -> Json:
    """Reports the medians of several rounds with ``size`` items, on a platform of its own."""
    items = resolve_size(size, _ITEMS, 2 * TRAINING_ITEMS, "items")
    with tempfile.TemporaryDirectory(prefix="tb-") as name:
        sandbox = create_sandbox(Path(name))
        sandbox = replace(sandbox, environment={**sandbox.environment, **SETTINGS})
        own_platform = sandbox.platform()
        package, users = build_shop(own_platform, sandbox.folder / "shop", items)
        figures = measure_in_process(own_platform, package, users)
        try:
            sandbox.run("tondo", "up")
            sandbox.run("tondo", "wait", "Deployment/top", "--for", "Ready")
            figures |= _measure_latency(sandbox)
        finally:
            sandbox.run("tondo", "down")
    values = {name: round(value, 3) for name, value in figures.items() if "_vs_" not in name}
    return build_report(
        "recommendations",
        seed=SEED,
        baseline=BASELINES["recommendations"],
        values={"items": items, **values, "targets": _TARGETS},
        ratios={name: value for name, value in figures.items() if "_vs_" in name},
        packages=("faiss-cpu", "xgboost", "ray"),
    )


def _measure_latency(sandbox: Sandbox) -> dict[str, float]:
    """Returns one replica's capacity behind HAProxy, and its latency at a third of that."""
    platform = sandbox.platform()
    key = platform.home.operator_key.read_text().strip()
    target = LoadTarget(f"{require_cluster(platform).http}{PATH}", BODIES, key)
    run_closed_loop(target, 1, _SECONDS)  # fills the cache
    saturated = require_complete(run_closed_loop(target, MAX_CONNECTIONS, _SECONDS))
    rate = saturated["requests_per_s"] / 3
    load = OpenLoopLoad(rate, round(rate * _SECONDS))
    runs = [require_complete(run_open_loop(target, load)) for _ in range(_ROUNDS)]
    return {
        "capacity_per_s": saturated["requests_per_s"],
        **{f"p{n}_ms": median(each[f"p{n}_us"] for each in runs) / 1_000 for n in (50, 95, 99)},
    }
