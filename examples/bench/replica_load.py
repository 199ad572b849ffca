"""Measures overload, tier isolation and CPU scaling for replicas that share a machine."""

from __future__ import annotations

import statistics
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import orjson
import psutil

from tondo.examples.bench.cpu import measure_cpu
from tondo.examples.bench.load import (
    LoadTarget,
    OpenLoopLoad,
    background_load,
    measure_peak_throughput,
    run_closed_loops,
    run_open_loop,
)
from tondo.examples.bench.report import Json
from tondo.examples.bench.synthetic_replicas import run_replica, write_installation

_OVERLOAD_FACTOR = 10
_BATCH_COUNT = 5
_ROUNDS = 5
"""The number of rounds. Several are needed because one stall can double a round's p99."""
_MAX_FLOOD_S = 600.0
"""The maximum flood duration. The benchmark normally stops the flood much earlier."""
_OVERLOAD_ROWS, _OVERLOAD_CONNECTIONS = 250, 512
_REPLICA_COUNTS = (1, 2, 4)
_UTILIZATION = 0.15
"""Load as a fraction of capacity, so four replicas and their clients fit on two cores."""


@dataclass(frozen=True, slots=True)
class TierTargets:
    """Load test targets: single rows for tier 1 and batches for tier 4."""

    first: LoadTarget
    fourth: LoadTarget


@contextmanager
def run_two_tiers(folder: Path, rows: int) -> Iterator[TierTargets]:
    """Runs a replica for each tier on one installation, with ``rows`` per batch.

    The tier 4 replica runs at a lower priority.
    """
    entities = write_installation(folder)
    single_row_bodies = [orjson.dumps({"entities": row}) for row in entities]
    batch = [{"entities": entities[n % len(entities)]} for n in range(rows)]
    with run_replica(folder) as tier1_url, run_replica(folder, "nice", "-n", "10") as tier4_url:
        yield TierTargets(
            LoadTarget(f"{tier1_url}/v1/models/tier-1/predict", single_row_bodies),
            LoadTarget(f"{tier4_url}/v1/models/tier-4/predict", [orjson.dumps({"rows": batch})]),
        )


def measure_flood(tiers: TierTargets, requests: int) -> Json:
    """Measures tier 1 p99 latency with and without a flood of tier 4 batches.

    Tier 1 receives single-row requests at half its capacity. In alternate runs, tier 4 also
    receives batches at ten times its capacity.
    """
    batch_capacity = measure_peak_throughput(tiers.fourth, _BATCH_COUNT, 1)["requests_per_s"]
    capacity = measure_peak_throughput(tiers.first, max(8, requests // 4), 8)["requests_per_s"]
    load, rate = OpenLoopLoad(capacity / 2, requests), _OVERLOAD_FACTOR * batch_capacity
    baseline_rounds, flood_rounds, completed_batches = [], [], 0
    for _ in range(_ROUNDS):
        baseline_rounds.append(run_open_loop(tiers.first, load))
        with background_load(tiers.fourth, OpenLoopLoad(rate, round(rate * _MAX_FLOOD_S))) as stop:
            flood_rounds.append(run_open_loop(tiers.first, load))
            flood_stats = stop()
        completed_batches += flood_stats["requests"] - flood_stats["errors"]
        measure_peak_throughput(tiers.fourth, 1, 1)  # wait for the backlog to drain
    return {
        "tier1_requests": requests * _ROUNDS,
        "tier1_errors": sum(stats["errors"] for stats in (*baseline_rounds, *flood_rounds)),
        "tier1_requests_per_s": round(load.rate, 1),
        "tier1_p99_alone_ms": _p99_ms(baseline_rounds),
        "tier1_p99_under_flood_ms": _p99_ms(flood_rounds),
        "flood_batches_per_s": round(rate, 1),
        "flood_batches_possible_per_s": batch_capacity,
        "flood_batches_answered": completed_batches,
    }


def measure_overload(folder: Path, seconds: float) -> Json:
    """Measures the requests that a replica accepts, while twice as many arrive as it can serve."""
    rows = [{"entities": row} for row in write_installation(folder, copies=1)]
    bodies = [orjson.dumps({"rows": rows[n : n + _OVERLOAD_ROWS]}) for n in range(_BATCH_COUNT)]
    with run_replica(folder) as url:
        target = LoadTarget(f"{url}/v1/models/model-0/predict", bodies)
        capacity = run_closed_loops(target, 1.0)[1]["requests_per_s"]
        load = OpenLoopLoad(2 * capacity, round(2 * capacity * seconds), _OVERLOAD_CONNECTIONS)
        run = run_open_loop(target, load)
    served_per_s = (run["requests"] - run["errors"]) / run["seconds"]
    return {
        **{f"overload_{name}_ms": run[f"served_{name}_us"] / 1_000 for name in ("p50", "p95")},
        "overload_share_of_capacity": round(served_per_s / capacity, 2),
    }


def _p99_ms(rounds: Sequence[Json]) -> float:
    return float(statistics.median(stats["p99_us"] for stats in rounds)) / 1_000


def measure_replica_scaling(folder: Path, requests: int) -> Json:
    """Measures CPU time (µs) per prediction with 1, 2 and 4 independent replicas.

    Each replica receives the same load.
    """
    bodies = [orjson.dumps({"entities": row}) for row in write_installation(folder)]
    values: dict[str, float] = {}
    load: OpenLoopLoad | None = None
    for count in _REPLICA_COUNTS:
        with ExitStack() as stack:
            urls = [stack.enter_context(run_replica(folder)) for _ in range(count)]
            group = psutil.Process().children(recursive=True)
            targets = [LoadTarget(f"{url}/v1/models/tier-1/predict", bodies) for url in urls]
            warmup_stats = [measure_peak_throughput(target, requests // 4, 8) for target in targets]
            load = load or OpenLoopLoad(_UTILIZATION * warmup_stats[0]["requests_per_s"], requests)
            usage = measure_cpu(partial(_load_test_all, targets, load), {"replicas": group})
        values[f"cpu_us_with_{count}_replicas"] = usage.us_per_request("replicas")
    return values


def _load_test_all(targets: Sequence[LoadTarget], load: OpenLoopLoad) -> Json:
    """Load-tests all targets concurrently and returns the total request and error counts."""
    with ThreadPoolExecutor(len(targets)) as pool:
        results = list(pool.map(lambda target: run_open_loop(target, load), targets))
    return {key: sum(stats[key] for stats in results) for key in ("requests", "errors")}
