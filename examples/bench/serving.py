"""Benchmarks the deployed flights model against baselines that do no feature lookups.

Each server is tested with the same load generator: first closed-loop on 1 and 8 keep-alive
connections, then open-loop at half of its peak throughput. The baselines are bare uvicorn with ONNX
Runtime (the upper bound), Ray Serve with XGBoost (by default and throughput-optimized), and
MLServer if configured.
"""

from __future__ import annotations

import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import orjson
import psutil

from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.app.errors import Unavailable
from tondo.app.installation.compose import Platform
from tondo.examples.bench.batching import measure_batching
from tondo.examples.bench.cpu import ProcessGroup, measure_cpu, serving_processes, steal_time_s
from tondo.examples.bench.deployed import deployed_target, require_cluster
from tondo.examples.bench.load import (
    MAX_CONNECTIONS,
    SEED,
    LoadTarget,
    OpenLoopLoad,
    measure_peak_throughput,
    run_closed_loops,
    run_open_loop,
)
from tondo.examples.bench.models import measure_models
from tondo.examples.bench.peer_servers import configure_baselines, load_champion
from tondo.examples.bench.prediction_parts import profile_predictions, time_handler_steps
from tondo.examples.bench.processes import process_tree, run_server
from tondo.examples.bench.replica_load import (
    measure_flood,
    measure_overload,
    measure_replica_scaling,
    run_two_tiers,
)
from tondo.examples.bench.report import (
    Json,
    build_report,
    describe_environment,
    resolve_size,
    run_in_new_process,
)
from tondo.examples.bench.rows import infer_targets, measure_formats, predict_targets, repeat_rows
from tondo.examples.bench.store_misses import measure_stores
from tondo.examples.bench.tail_latency import Server, compare_with_bare
from tondo.examples.demo.stage import FAMILY
from tondo.features.system.extras import is_module_missing
from tondo.serving.models.desired import load_state
from tondo.serving.monitoring.metrics import NullExporter
from tondo.training.package import Package, input_names

REQUEST_COUNT = 270_336
"""The default request count, which is large enough for a stable p99."""
_TAIL_REQUESTS = 20_000
"""Ten seconds, so that every run includes a commit of the prediction log."""
_DURATION_S, _OVERLOAD_S = 3.0, 20.0
_BATCH_SIZE = 10_000
_MODEL_COUNT = 2_500


def run(platform: Platform, size: int | None = None) -> Json:
    """Benchmarks the deployed model. Raises Unavailable or NotFound if no model is deployed.

    ``size`` is the number of open-loop requests, and also scales down the other long phases. Raises
    BadInput if it is less than 1,000.
    """
    request_count = resolve_size(size, REQUEST_COUNT, 1_000, "requests")
    scale = min(1.0, request_count / REQUEST_COUNT)
    p99_requests = max(2_000, round(scale * 5_000))
    cluster = require_cluster(platform)
    package, tondo_target = load_champion(platform), deployed_target(platform)
    with tempfile.TemporaryDirectory(prefix="tondo-bench-") as temp_dir:
        folder = Path(temp_dir)
        baselines = configure_baselines(package, folder, platform.settings.bench.mlserver_python)
        load_results, values = {"ours": run_closed_loops(tondo_target, _DURATION_S)}, Json()
        for name, baseline in baselines.items():
            with run_server(baseline.command, baseline.ready) as process:
                load_results[name] = run_closed_loops(baseline.target, _DURATION_S)
                values |= _measure_baseline(name, baseline.target, process, load_results[name])
        groups = serving_processes(cluster)  # look up late: route changes restart HAProxy
        bare = baselines["bare"]
        with run_server(bare.command, bare.ready) as process:
            ours = Server(tondo_target, [*groups["replicas"], *groups["haproxy"]])
            tail_values, tail_ratios = compare_with_bare(
                ours, Server(bare.target, [process]), _TAIL_REQUESTS
            )
        values |= measure_sustained_load(tondo_target, groups, request_count)
        rss_sizes = [process.memory_info().rss for process in groups["replicas"]]
        values["replica_memory_bytes"] = max(rss_sizes)
        values |= measure_formats(_batch_targets(package, tondo_target), groups["replicas"])
        with run_two_tiers(folder / "tiers", _BATCH_SIZE) as tiers:
            values |= measure_flood(tiers, p99_requests)
        values |= measure_overload(folder / "overload", _OVERLOAD_S)
        values |= measure_replica_scaling(folder / "counts", p99_requests)
        store_values, store_ratios = measure_stores(
            folder / "stores", platform.settings.online, p99_requests
        )
        batching = measure_batching(folder / "batching")
        sequence_values, sequence_ratios = _measure_sequences(folder / "sequences")
    multi_model_stats = run_in_new_process(measure_models, max(100, round(scale * _MODEL_COUNT)))[
        "values"
    ]
    tondo_runs = load_results["ours"].values()
    return build_report(
        "serving",
        seed=SEED,
        baseline="uvicorn with ONNX Runtime, and Ray Serve, without feature lookups",
        values={
            **{
                f"{name}_{connections}": result
                for name, results in load_results.items()
                for connections, result in results.items()
            },
            **values,
            **tail_values,
            **store_values,
            **batching["values"],
            **sequence_values,
            "requests": sum(stats["requests"] for stats in tondo_runs)
            + values["open_loop_requests"],
            "errors": sum(stats["errors"] for stats in tondo_runs) + values["open_loop_errors"],
            "many_models": multi_model_stats["models"],
            "many_models_p95_ms": multi_model_stats["p95_ms"],
            "cold_load_p99_ms": multi_model_stats["cold_p99_ms"],
            "steps_us": _time_steps(platform, tondo_target),
        },
        ratios={
            **_baseline_ratios(load_results),
            **tail_ratios,
            **store_ratios,
            **batching["ratios"],
            **sequence_ratios,
            "tier1_p99_under_flood": values["tier1_p99_under_flood_ms"]
            / values["tier1_p99_alone_ms"],
            "cpu_with_4_replicas": values["cpu_us_with_4_replicas"]
            / values["cpu_us_with_1_replicas"],
        },
        packages=("ray", "onnxruntime"),
    )


def _measure_sequences(folder: Path) -> tuple[Json, Json]:
    """Returns the values and ratios of a network with sequences, or none without PyTorch."""
    if is_module_missing("torch"):
        return {}, {}
    from tondo.examples.bench.networks.predictions import compare_predictions

    values = run_in_new_process(compare_predictions, folder)
    ours = [name for name in values if not name.startswith("bare_")]
    return values, {f"{name}_vs_bare": values[name] / values[f"bare_{name}"] for name in ours}


def run_profile(platform: Platform) -> Json:
    """Profiles the deployed model's CPU time. Raises Unavailable if the platform is down."""
    groups = serving_processes(require_cluster(platform))
    values = profile_predictions(deployed_target(platform), groups)
    return {"name": "serving", "environment": describe_environment(("ray",)), "values": values}


def _measure_baseline(
    name: str,
    target: LoadTarget,
    process: psutil.Process,
    load_results: Mapping[int, Json],
) -> Json:
    """Measures a baseline server's CPU time and tail latency under load."""
    request_count = round(load_results[MAX_CONNECTIONS]["requests_per_s"] * _DURATION_S)
    load_stats = measure_sustained_load(
        target, {"server": process_tree(process)}, request_count, peak_divisor=1
    )
    metrics = ("cpu_us_per_prediction", "open_loop_p95_ms", "open_loop_p99_ms")
    values = {f"{name}_{metric}": load_stats[metric] for metric in metrics}
    if name == "bare":
        (body,) = target.bodies
        rows = orjson.dumps({"features": repeat_rows([orjson.loads(body)["features"]])})
        batch_stats = measure_formats({name: LoadTarget(target.url, [rows])}, [process])
        values["rows_per_s_bare"] = batch_stats["rows_per_s_bare"]
    return values


def measure_sustained_load(
    target: LoadTarget,
    groups: Mapping[str, ProcessGroup],
    requests: int,
    peak_divisor: int = 20,
) -> Json:
    """Measures CPU time at peak throughput and latency at half of that rate.

    The peak is measured with ``requests // peak_divisor`` requests. ``groups`` lists the server's
    processes.
    """
    peak_load = measure_cpu(
        lambda: measure_peak_throughput(target, requests // peak_divisor, MAX_CONNECTIONS),
        groups,
    )
    rate = peak_load.measured["requests_per_s"] / 2
    steal_s = steal_time_s()
    half_load = run_open_loop(target, OpenLoopLoad(rate, requests))
    steal_s = steal_time_s() - steal_s
    cpu_us = {name: peak_load.us_per_request(name) for name in groups}
    return {
        "open_loop_requests": half_load["requests"],
        "open_loop_errors": half_load["errors"],
        "open_loop_requests_per_s": round(rate, 1),
        **{
            f"open_loop_{name}_ms": half_load[f"{name}_us"] / 1_000
            for name in ("p50", "p95", "p99")
        },
        "open_loop_stolen_cpu_s": round(steal_s, 2),
        "cpu_us_per_prediction": round(sum(cpu_us.values()), 1),
        **{f"{name}_cpu_us_per_prediction": us for name, us in cpu_us.items()},
    }


def _baseline_ratios(load_results: Mapping[str, Mapping[int, Json]]) -> dict[str, float | None]:
    """Returns Tondo's throughput and latency relative to the baselines."""
    tondo_stats, bare_stats = load_results["ours"], load_results["bare"]
    return {
        "throughput_vs_bare_1": tondo_stats[1]["requests_per_s"] / bare_stats[1]["requests_per_s"],
        "p50_vs_bare": tondo_stats[1]["p50_us"] / bare_stats[1]["p50_us"],
        "p99_vs_bare": tondo_stats[1]["p99_us"] / bare_stats[1]["p99_us"],
        **{
            f"throughput_vs_{name}": tondo_stats[MAX_CONNECTIONS]["requests_per_s"]
            / baseline[MAX_CONNECTIONS]["requests_per_s"]
            for name, baseline in load_results.items()
            if name != "ours"
        },
    }


def _batch_targets(package: Package, tondo_target: LoadTarget) -> dict[str, LoadTarget]:
    """Returns a multi-row load test target for each wire format."""
    columns = list(input_names(package.manifest.columns))
    matrix: Any = package.prepare_table(package.samples())
    url = tondo_target.url.replace("/v1/", "/v2/").replace("/predict", "/infer")
    requests = [orjson.loads(body) for body in tondo_target.bodies]
    return infer_targets(url, tondo_target.key, columns, matrix) | predict_targets(
        tondo_target.url, tondo_target.key, requests
    )


def _time_steps(platform: Platform, target: LoadTarget) -> Json:
    """Times each step of request handling, using an in-process replica."""
    replica = create_replica(platform, NullExporter())  # not started: it writes no log
    state = load_state(replica.state_file)
    if state is None:
        raise Unavailable("the replicas have no models to serve", "Run tondo status.")
    replica.slots.apply(state)
    return time_handler_steps(replica.app, replica.predictor.model(FAMILY), target)
