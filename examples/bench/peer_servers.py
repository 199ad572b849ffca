"""Configures the servers that Tondo's predictions are compared with, for the same model."""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import orjson

from tondo.app.catalog.specs import CHAMPION
from tondo.app.cluster.lifecycle.service.ports import find_free_port
from tondo.app.errors import NotFound
from tondo.app.installation.compose import Platform
from tondo.examples.bench.load import (
    LoadTarget,
)
from tondo.examples.bench.processes import HOST
from tondo.examples.bench.sandbox import assign_ports
from tondo.examples.demo.stage import FAMILY
from tondo.serving.environment import serve_environment
from tondo.training.package import Package, load_package
from tondo.training.package.runtimes import FILES

_BASELINE_PORTS = (32_000, 32_100)


@dataclass(frozen=True, slots=True)
class Baseline:
    """A baseline server's command, readiness URL and load test target."""

    command: Sequence[str]
    ready: str
    target: LoadTarget


def configure_baselines(
    package: Package, folder: Path, mlserver_python: str
) -> dict[str, Baseline]:
    """Configures the baseline servers. Each request supplies one row of features."""
    from tondo.training.package.runtimes.conversion import convert_to_onnx

    matrix: Any = package.prepare_table(package.samples().slice(0, 1))
    row = np.nan_to_num(matrix[0]).tolist()  # JSON has no NaN
    xgboost_path, onnx_path = package.path / FILES["xgboost"], folder / FILES["onnx"]
    convert_to_onnx(xgboost_path, onnx_path, len(row))
    baselines = {
        "bare": _configure_baseline("bare", onnx_path, row),
        "stock": _configure_baseline("stock_serve", xgboost_path, row),
        "optimized": _configure_baseline("stock_serve", xgboost_path, row, *_optimize(folder)),
    }
    if mlserver_python:
        baselines["mlserver"] = _configure_mlserver(
            mlserver_python, xgboost_path, row, folder / "mlserver"
        )
    return baselines


def _optimize(folder: Path) -> list[str]:
    """Returns a command prefix for Serve's throughput-optimized mode with its own HAProxy."""
    metrics, stats, http, grpc = map(
        int, assign_ports(["metrics", "stats", "http", "grpc"]).values()
    )
    variables = serve_environment(
        str(folder),
        metrics_port=metrics,
        stats_port=stats,
        ports=_BASELINE_PORTS,
        fallback_ports=(http, grpc),
        threads=1,
    )
    del variables["RAY_SERVE_RUN_ROUTER_IN_SEPARATE_LOOP"]
    return [
        "env",
        *(f"{name}={value}" for name, value in variables.items() if "CALLBACK" not in name),
    ]


def _configure_baseline(module: str, model: Path, row: Sequence[float], *prefix: str) -> Baseline:
    port = find_free_port()
    command = [sys.executable, "-m", f"tondo.examples.bench.arms.{module}", str(model), str(port)]
    url = f"http://{HOST}:{port}/"
    return Baseline(
        [*prefix, *command], url, LoadTarget(f"{url}predict", [orjson.dumps({"features": row})])
    )


def _configure_mlserver(python: str, model: Path, row: Sequence[float], folder: Path) -> Baseline:
    """Configures MLServer to serve one model from a separate Python environment."""
    ports = {f"{name}_port": find_free_port() for name in ("http", "grpc", "metrics")}
    implementation = "mlserver_xgboost.XGBoostModel"
    parameters = {"uri": str(model)}
    settings = {
        "settings": {"host": HOST, "parallel_workers": 0, "debug": False, **ports},
        "model-settings": {
            "name": "model", "implementation": implementation, "parameters": parameters,
        },
    }  # fmt: skip
    folder.mkdir()
    for name, content in settings.items():
        (folder / f"{name}.json").write_text(json.dumps(content))
    tensor = {"name": "features", "datatype": "FP32", "shape": [1, len(row)], "data": row}
    url = f"http://{HOST}:{ports['http_port']}/v2"
    return Baseline(
        [str(Path(python).with_name("mlserver")), "start", str(folder)],
        f"{url}/health/ready",
        LoadTarget(f"{url}/models/model/infer", [orjson.dumps({"inputs": [tensor]})]),
    )


def load_champion(platform: Platform) -> Package:
    """Returns the demo's deployed model. Raises NotFound."""
    with platform.gallery() as gallery:
        try:
            version = gallery.get(FAMILY, CHAMPION)
        except NotFound as error:
            raise NotFound(error.what, "Run tondo demo to train and deploy a model.") from None
    return load_package(platform.artifacts().path(version.digest), version.digest)
