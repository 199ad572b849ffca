"""Measures an exported file, in this process and behind ``tondo serve``.

The baselines get a ready row of features. Tondo gets a key, and computes the features itself.
"""

from __future__ import annotations

import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

import numpy as np
import orjson
import psutil
import pyarrow as pa
import xgboost

import tondo
from tondo.app.client.local import local_store
from tondo.app.client.store import Store
from tondo.app.cluster.lifecycle.service.ports import find_free_port
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.examples.bench.cpu import measure_cpu
from tondo.examples.bench.load import (
    MAX_CONNECTIONS,
    LoadTarget,
    require_complete,
    run_closed_loop,
)
from tondo.examples.bench.processes import HOST, run_server
from tondo.examples.bench.registry import BASELINES
from tondo.examples.bench.report import Json, build_report, resolve_size
from tondo.features.durations import DAY
from tondo.features.system.child_process import with_tondo_on_path
from tondo.training.package import load_package
from tondo.training.package.runtimes import FILES
from tondo.training.package.runtimes.conversion import convert_to_onnx

SEED, ENTITY_COUNT = 60, 100_000
_ORDERS_PER_ENTITY, _HISTORY_DAYS = 5, 60
_HOT_ENTITIES, _ROUNDS, _LOAD_S = 1_000, 7, 2.0
_FAMILY = "shop.returns"
_PROJECT_FILES = {
    "project.yaml": "apiVersion: tondo/v1\nkind: Project\nmetadata: {name: shop}\n",
    "definitions.py": """
import tondo.features as f

VALUES = ("amount", "discount", "weight")
customer = f.Entity("customer", key="customer_id")
orders = f.Source(
    "orders", table="lake.orders", event_time="at",
    schema={"customer_id": str, "returned": bool, "at": "time"} | dict.fromkeys(VALUES, float),
)
features = {}
for days in (1, 7, 30):
    features[f"count_{days}d"] = f.count().over(f.days(days))
    for name in VALUES:
        for kind in (f.sum, f.mean, f.max):
            features[f"{kind.__name__}_{name}_{days}d"] = kind(f.col(name)).over(f.days(days))
buying = f.FeatureView("buying", entity=customer, source=orders, features=features)
basket = f.RequestView(
    "basket", request=dict.fromkeys(VALUES, float), features={n: f.col(n) for n in VALUES}
)
history = f.FeatureService("history", [buying, basket])
""",
    "models/returns/model.py": """
from tondo.features import days
from tondo.training import CanvasModel, RollingSplit, Spine

MODEL = CanvasModel(
    "shop.returns", "history", Spine("lake.orders", time="at", label="returned"),
    RollingSplit(days(14), days(3), days(3)), rounds=100, early_stopping=0,
    parameters={"max_depth": 6, "eta": 0.05},
)
""",
}


def run(platform: Platform, size: int | None = None) -> Json:
    """Exports a model of 33 features and 100 trees with ``size`` entities, and measures it."""
    entities = resolve_size(size, ENTITY_COUNT, 2 * _HOT_ENTITIES, "entities")
    with tempfile.TemporaryDirectory(prefix="tondo-bench-") as name:
        folder, file = Path(name), Path(name, "model.tondo")
        store, installation = _train(folder, entities)
        start = time.perf_counter()
        store.export_model(f"{_FAMILY}:1", file, features="all")
        values: Json = {"export_s": round(time.perf_counter() - start, 2)}
        digest = store.model(f"{_FAMILY}:1")["digest"]
        package = load_package(installation.artifacts().path(digest), digest)
        booster = package.path / FILES["xgboost"]
        row = np.nan_to_num(package.prepare_table(package.samples().slice(0, 1)))
        bodies = _requests(2 * _HOT_ENTITIES, entities)
        values |= {"entities": entities, "features": row.shape[1], "bytes": file.stat().st_size}
        values |= _measure_in_process(file, booster, row, bodies)
        values |= _measure_servers(file, booster, row, bodies[:_HOT_ENTITIES])
    return build_report(
        "edge",
        seed=SEED,
        baseline=BASELINES["edge"],
        values=values,
        ratios={
            "p50_vs_xgboost": values["p50_us"] / values["xgboost_p50_us"],
            "first_read_p50_vs_xgboost": values["first_read_p50_us"] / values["xgboost_p50_us"],
            "cpu_vs_bare": values["serve_cpu_us"] / values["bare_cpu_us"],
        },
        packages=("xgboost", "onnxruntime"),
    )


def _train(folder: Path, entities: int) -> tuple[Store, Platform]:
    for name, text in _PROJECT_FILES.items():
        (folder / "shop" / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / "shop" / name).write_text(text)
    platform = Platform(load_settings(environ={"TONDO_HOME": str(folder / "home")}))
    store, rng, rows = (
        local_store(platform),
        np.random.default_rng(SEED),
        entities * _ORDERS_PER_ENTITY,
    )
    amount, discount, weight = rng.normal(size=(3, rows))
    times = platform.clock.now() - np.sort(rng.integers(1, _HISTORY_DAYS * DAY, rows))[::-1]
    orders = {
        "customer_id": pa.array(rng.permutation(rows) % entities).cast(pa.string()),
        "amount": np.exp(3 + amount / 2).round(2),
        "discount": (5 + discount).round(2),
        "weight": np.exp(weight / 2).round(3),
        "returned": rng.logistic(size=rows) < amount * weight + discount / 2 - 1,
        "at": pa.array(times, pa.timestamp("us", "UTC")),
    }
    store.apply(folder / "shop")
    store.ingest("orders", pa.table(orders))
    store.train(_FAMILY, local=True)
    store.materialize("buying")
    return store, platform


def _requests(count: int, entities: int) -> list[Json]:
    rng = np.random.default_rng(SEED)
    return [
        {
            "entities": {"customer_id": str(customer)},
            "request": dict(zip(("amount", "discount", "weight"), values, strict=True)),
        }
        for customer, values in zip(
            rng.permutation(entities)[:count],
            (rng.lognormal(size=(count, 3)) * (20, 5, 1)).round(2).tolist(),
            strict=True,
        )
    ]


def _measure_in_process(file: Path, booster_file: Path, row: Any, bodies: Sequence[Json]) -> Json:
    """Alternates between both sides, so that a busy machine slows them alike."""
    booster = xgboost.Booster({"nthread": 1}, model_file=booster_file)
    hot_bodies, ours, theirs = bodies[:_HOT_ENTITIES], list[float](), list[float]()
    with tondo.load(file) as model:

        def predict(body: Json) -> object:
            return model.predict(body["entities"], request=body["request"])

        _median_us(predict, hot_bodies)
        first_read_us = _median_us(predict, bodies[_HOT_ENTITIES:])
        for _ in range(_ROUNDS):
            ours.append(_median_us(predict, hot_bodies))
            theirs.append(_median_us(lambda _: booster.inplace_predict(row), hot_bodies))
    return {
        "trees": booster.num_boosted_rounds(),
        "p50_us": statistics.median(ours),
        "first_read_p50_us": first_read_us,
        "xgboost_p50_us": statistics.median(theirs),
    }


def _median_us(call: Callable[[Json], object], bodies: Sequence[Json]) -> float:
    durations = []
    for body in bodies:
        start = time.perf_counter_ns()
        call(body)
        durations.append(time.perf_counter_ns() - start)
    return round(statistics.median(durations) / 1_000, 1)


def _measure_servers(file: Path, booster_file: Path, row: Any, bodies: Sequence[Json]) -> Json:
    folder, (port, bare_port) = file.parent, (find_free_port(), find_free_port())
    onnx_file, home = folder / FILES["onnx"], folder / "edge"
    convert_to_onnx(booster_file, onnx_file, row.shape[1])
    url, bare_url = f"http://{HOST}:{port}", f"http://{HOST}:{bare_port}/"

    def serve() -> AbstractContextManager[psutil.Process]:
        command = [sys.executable, "-m", "tondo", "serve", str(file), "--port", str(port)]
        variables = with_tondo_on_path({"TONDO_HOME": str(home)})
        return run_server(command, f"{url}/healthz", **variables)

    start_times = []
    for _ in range(3):
        start = time.perf_counter()
        with serve():  # it listens only once the model has answered a sample
            start_times.append(time.perf_counter() - start)
    bare_command = [sys.executable, "-m", "tondo.examples.bench.arms.bare", str(onnx_file)]
    with serve() as server, run_server([*bare_command, str(bare_port)], bare_url) as bare:
        key = (home / "keys" / "operator").read_text().strip()
        ours = LoadTarget(f"{url}/v1/models/{_FAMILY}/predict", [*map(orjson.dumps, bodies)], key)
        theirs = LoadTarget(bare_url, [orjson.dumps({"features": row[0].tolist()})])
        rounds = [(_cpu_us(ours, server), _cpu_us(theirs, bare)) for _ in range(_ROUNDS)]
        memory_bytes = server.memory_info().rss
    serve_us, bare_us = map(statistics.median, zip(*rounds, strict=True))
    return {
        "first_answer_s": round(statistics.median(start_times), 2),
        "serve_memory_bytes": memory_bytes,
        "serve_cpu_us": serve_us,
        "bare_cpu_us": bare_us,
    }


def _cpu_us(target: LoadTarget, server: psutil.Process) -> float:
    def load() -> Json:
        return require_complete(run_closed_loop(target, MAX_CONNECTIONS, _LOAD_S))

    return measure_cpu(load, {"server": [server]}).us_per_request("server")
