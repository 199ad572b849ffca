"""Benchmarks one replica serving thousands of models, only a quarter of which fit in memory.

Model popularity follows Zipf's law. Requests are open-loop Poisson arrivals, and latency is
measured from the scheduled time. They call the replica's ASGI app directly, without Ray or HAProxy.
All models share one 100-tree package but have separate sessions. Finally, the most popular model is
measured both in isolation and during a scan of other models.
"""

from __future__ import annotations

import asyncio
import itertools
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import orjson

from tondo.app.installation.compose import Platform
from tondo.examples.bench.report import (
    Json,
    build_report,
    resident_bytes,
    resolve_size,
    run_in_new_process,
)
from tondo.examples.bench.synthetic_features import flights_plan, populate_store, request_rows
from tondo.examples.bench.synthetic_replicas import write_model
from tondo.features.online.lmdb import LmdbStore
from tondo.features.system.clock import SystemClock
from tondo.features.system.operating_system import release_memory
from tondo.serving.models.cache import ModelCache
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.models.loader import ReplicaLoader
from tondo.serving.models.slots import ModelSlots
from tondo.serving.monitoring.metrics import BatchedMetrics, NullExporter
from tondo.serving.prediction_logs.buffer import NullPredictionLog
from tondo.serving.predictor import PredictionLog, Predictor
from tondo.serving.replica import tune_interpreter
from tondo.serving.web.access import OpenAccess
from tondo.serving.web.shell import PredictionApp
from tondo.training.package import validate_in_child

SEED = 28
MODEL_COUNT, ZIPF_EXPONENT, OVERCOMMIT_FACTOR = 5_000, 1.1, 4
_REQUESTS_PER_MODEL, _SCAN_FRACTION = 2, 0.1
"""The mean requests per model in the Zipf phase and in the scan phase."""
_RATE, _SCAN_RATE = 200.0, 20.0
_EVENT_COUNT, _TTL_US = 20_000, 3_600_000_000
_HOT_MODEL = "model-0"
Floats = np.ndarray[Any, np.dtype[np.float64]]


@dataclass(frozen=True, slots=True)
class Latencies:
    """Per-request latencies (ms from the scheduled time) and cold-start flags."""

    ms: Floats
    is_cold: np.ndarray[Any, np.dtype[np.bool_]]


class MultiModelReplica:
    """A replica with memory for a quarter of its models and an optional prediction log."""

    def __init__(self, folder: Path, count: int, log: PredictionLog | None = None) -> None:
        clock, plan = SystemClock(), flights_plan()
        store = LmdbStore(folder / "online")
        populate_store(store, plan, _EVENT_COUNT, clock.now())
        package = write_model(folder / "package", plan)
        size = validate_in_child(package.path, package.digest).resident_bytes
        self.budget = size * count // OVERCOMMIT_FACTOR
        self.bodies = [orjson.dumps({"entities": row}) for row in request_rows(plan, 1_000)]
        loader = ReplicaLoader(store, store, clock, cache_us=_TTL_US, shared_us=_TTL_US)
        self.cache = ModelCache(loader.model, self.budget, clock, released=release_memory)
        metrics = BatchedMetrics(NullExporter())
        predictor = Predictor(clock, log or NullPredictionLog(), metrics, self.cache)
        self.slots = ModelSlots(predictor, self.cache, loader.service)
        self.app = PredictionApp(predictor, OpenAccess(), metrics)
        self.models = [
            DesiredModel(f"model-{n}", n + 1, str(package.path), package.digest, bytes=size)
            for n in range(count)
        ]

    def start(self) -> float:
        """Loads the models that fit in memory; returns the elapsed seconds."""
        start_time = time.perf_counter()
        self.slots.apply(DesiredState(tuple(self.models), (), 1))
        return time.perf_counter() - start_time

    async def predict(self, name: str, body: bytes) -> None:
        """Requests one prediction over ASGI; raises RuntimeError unless the status is 200."""
        messages: list[Any] = []

        async def receive() -> dict[str, Any]:
            return {"type": "http.request", "body": body}

        async def send(message: Any) -> None:
            messages.append(message)

        path = f"/v1/models/{name}/predict"
        scope = {"type": "http", "method": "POST", "path": path, "query_string": b"", "headers": []}
        await self.app(scope, receive, send)
        if messages[0]["status"] != 200:
            raise RuntimeError(f"{name}: {messages[1]['body'].decode()}")


def run(platform: Platform, size: int | None = None) -> Json:
    """Runs the benchmark with ``size`` models. Raises BadInput for fewer than 100."""
    return run_in_new_process(measure_models, resolve_size(size, MODEL_COUNT, 100, "models"))


def measure_models(count: int) -> Json:
    """Benchmarks ``count`` models, configuring this process like a replica."""
    with tempfile.TemporaryDirectory() as folder:
        replica = MultiModelReplica(Path(folder), count)
        release_memory()
        memory_before = resident_bytes()
        startup_s = replica.start()
        tune_interpreter()
        result = _measure_replica(replica, memory_before, startup_s)
        replica.slots.close()
        return result


def _measure_replica(replica: MultiModelReplica, memory_before: int, startup_s: float) -> Json:
    rng = np.random.default_rng(SEED)
    count = len(replica.models)
    weights = 1.0 / np.arange(1, count + 1) ** ZIPF_EXPONENT
    choices = rng.choice(count, _REQUESTS_PER_MODEL * count, p=weights / weights.sum())
    overall_latencies = asyncio.run(
        _run_open_loop(replica, _generate_arrivals(rng, _RATE, choices.tolist()))
    )
    memory, counts = resident_bytes() - memory_before, replica.cache.counts()
    scanned_models = rng.permutation(count)[: int(_SCAN_FRACTION * count)].tolist()
    hot_arrivals = _generate_arrivals(
        rng, _RATE, [0] * int(len(scanned_models) * _RATE / _SCAN_RATE)
    )
    isolated_latencies = asyncio.run(_run_open_loop(replica, hot_arrivals))
    mixed_arrivals = sorted([*hot_arrivals, *_generate_arrivals(rng, _SCAN_RATE, scanned_models)])
    scan_latencies = asyncio.run(_run_open_loop(replica, mixed_arrivals, only_model=_HOT_MODEL))
    return build_report(
        "models",
        seed=SEED,
        baseline="the most requested model, served in isolation",
        values={
            "models": count,
            "requests": len(overall_latencies.ms),
            "requests_per_s": _RATE,
            "budget_bytes": replica.budget,
            "start_s": round(startup_s, 2),
            "loaded_models": counts.models,
            "loads": counts.loads,
            "evictions": counts.evictions,
            "cold_share": round(float(overall_latencies.is_cold.mean()), 4),
            "p50_ms": _percentile(overall_latencies.ms, 50),
            "p95_ms": _percentile(overall_latencies.ms, 95),
            "p99_ms": _percentile(overall_latencies.ms, 99),
            "cold_p50_ms": _percentile(overall_latencies.ms[overall_latencies.is_cold], 50),
            "cold_p99_ms": _percentile(overall_latencies.ms[overall_latencies.is_cold], 99),
            "hot_p99_ms": _percentile(isolated_latencies.ms, 99),
            "hot_p99_during_scan_ms": _percentile(scan_latencies.ms, 99),
        },
        ratios={
            "memory_vs_budget": memory / replica.budget,
            "p95_vs_hot_alone": _percentile(overall_latencies.ms, 95)
            / _percentile(isolated_latencies.ms, 95),
            "hot_p99_during_scan_vs_alone": _percentile(scan_latencies.ms, 99)
            / _percentile(isolated_latencies.ms, 99),
        },
        packages=("onnxruntime", "numpy"),
    )


async def _run_open_loop(
    replica: MultiModelReplica, arrivals: Sequence[tuple[float, int]], only_model: str = ""
) -> Latencies:
    """Sends each request at its scheduled time (seconds) without waiting for earlier responses.

    If ``only_model`` is set, returns only that model's latencies.
    """
    latencies, cold_start_flags = list[float](), list[bool]()
    bodies, start_time = itertools.cycle(replica.bodies), time.perf_counter()

    async def predict(due: float, model: DesiredModel) -> None:
        is_cold = replica.cache.peek(model.key) is None
        await replica.predict(model.name, next(bodies))
        if only_model in ("", model.name):
            latencies.append(1e3 * (time.perf_counter() - start_time - due))
            cold_start_flags.append(is_cold)

    async with asyncio.TaskGroup() as task_group:
        for due, model_index in arrivals:
            await asyncio.sleep(start_time + due - time.perf_counter())
            task_group.create_task(predict(due, replica.models[model_index]))
    return Latencies(np.array(latencies), np.array(cold_start_flags))


def _generate_arrivals(
    rng: np.random.Generator, rate: float, models: Sequence[int]
) -> list[tuple[float, int]]:
    return list(zip(np.cumsum(rng.exponential(1 / rate, len(models))), models, strict=True))


def _percentile(values: Floats, percent: float) -> float:
    return round(float(np.percentile(values, percent)), 3) if len(values) else 0.0
