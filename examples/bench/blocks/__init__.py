"""Measures what a prediction costs: per row inside a process, and per request under full load."""

from __future__ import annotations

import sys
import tempfile
from dataclasses import replace
from pathlib import Path
from statistics import median
from typing import Any

import numpy as np
import orjson
import xgboost

from tondo.app.cluster.lifecycle.service.ports import find_free_port
from tondo.app.installation.compose import Platform
from tondo.examples.bench.blocks import in_process, lookups, proxied, saturation
from tondo.examples.bench.blocks.ranking import FAMILY, SEED, build_model, request
from tondo.examples.bench.cpu import serving_processes
from tondo.examples.bench.deployed import require_cluster
from tondo.examples.bench.load import (
    LoadTarget,
    require_complete,
    run_closed_loop,
)
from tondo.examples.bench.processes import HOST, run_server
from tondo.examples.bench.registry import BASELINES
from tondo.examples.bench.report import Json, build_report, resolve_size
from tondo.examples.bench.sandbox import Sandbox, create_sandbox
from tondo.examples.bench.tail_latency import Server
from tondo.training.package.runtimes import FILES
from tondo.training.package.runtimes.conversion import convert_to_onnx

_ENTITIES, _HOT_ENTITIES, _ROUNDS = 4_000, 256, 5


def run(platform: Platform, size: int | None = None) -> Json:
    """Reports the medians of five alternating rounds, on a platform of its own."""
    entities = resolve_size(size, _ENTITIES, in_process.MIN_ENTITIES, "entities")
    with tempfile.TemporaryDirectory(prefix="tb-") as name:
        sandbox, file = create_sandbox(Path(name)), Path(name, "model.tondo")
        sandbox = replace(
            sandbox, environment={**sandbox.environment, "TONDO_SERVING_REPLICAS": "1"}
        )
        package = build_model(sandbox.platform(), file, entities)
        trees, matrix = package.path / FILES["xgboost"], package.prepare_table(package.samples())
        booster = xgboost.Booster({"nthread": 1}, model_file=trees)
        rounds = [
            in_process.measure_round(file, booster, matrix, entities, n) for n in range(_ROUNDS)
        ]
        try:
            sandbox.run("tondo", "up")
            sandbox.run("tondo", "wait", "Deployment/rank", "--for", "Ready")
            loads = _measure_servers(sandbox, trees, np.nan_to_num(matrix[0]))
        finally:
            sandbox.run("tondo", "down")
        home = sandbox.platform().home.root
        figures = lookups.measure(sandbox.folder, home, platform.settings, entities, _ROUNDS)
    figures |= {n: median(each[n] for each in runs) for runs in (rounds, loads) for n in runs[0]}
    return build_report(
        "blocks",
        seed=SEED,
        baseline=BASELINES["blocks"],
        values={name: round(value, 3) for name, value in figures.items() if "_vs_" not in name},
        ratios={name: value for name, value in figures.items() if "_vs_" in name},
        packages=("xgboost", "onnxruntime", "ray"),
    )


def _measure_servers(sandbox: Sandbox, trees: Path, row: Any) -> list[dict[str, float]]:
    platform, port, onnx_file = sandbox.platform(), find_free_port(), sandbox.folder / FILES["onnx"]
    cluster = require_cluster(platform)
    convert_to_onnx(trees, onnx_file, len(row))
    bodies = [orjson.dumps(request(number, [number])) for number in range(_HOT_ENTITIES)]
    key = platform.home.operator_key.read_text().strip()
    target = LoadTarget(f"{cluster.http}/v1/models/{FAMILY}/predict", bodies, key)
    command = [sys.executable, "-m", "tondo.examples.bench.arms.bare", str(onnx_file), str(port)]
    with run_server(command, url := f"http://{HOST}:{port}/") as process:
        require_complete(run_closed_loop(target, 1, 1.0))
        groups = serving_processes(cluster)
        ours = Server(target, [*groups["replicas"], *groups["haproxy"]])
        bare = Server(LoadTarget(url, [orjson.dumps({"features": row.tolist()})]), [process])
        with proxied.run_proxy(groups["haproxy"][0], sandbox.folder, port) as proxy_url:
            behind_proxy = replace(bare.target, url=proxy_url)
            # Latency first: after a saturated run, the log's writer has a backlog.
            rounds = [proxied.measure_round(target, behind_proxy) for _ in range(_ROUNDS)]
        for measure in (saturation.measure_steady_round, saturation.measure_round):
            rounds = [each | measure(ours, bare) for each in rounds]
        return rounds
