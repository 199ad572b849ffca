"""Benchmarks online feature reads from the replica cache, LMDB and servers, and over HTTP.

Each request reads all stored features for one flight, or 50 features for one card. The ``lmdb``
results bypass the replica cache but use a warm page cache. If TONDO_ONLINE_STORE=cassandra,
Cassandra is also measured, in a temporary keyspace.
"""

from __future__ import annotations

import gc
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import orjson

from tondo.app.cluster.lifecycle.service.ports import find_free_port
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.examples.bench.load import MAX_CONNECTIONS, LoadTarget, run_closed_loops
from tondo.examples.bench.online_servers import measure_cache, measure_cassandra, measure_redis
from tondo.examples.bench.processes import HOST, run_server
from tondo.examples.bench.report import Json, build_report, resolve_size
from tondo.examples.bench.synthetic_features import (
    card_features_plan,
    flights_plan,
    populate_store,
    request_rows,
)
from tondo.examples.bench.synthetic_payments import SEED
from tondo.examples.bench.synthetic_replicas import run_replica
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.serial import to_data
from tondo.features.online.lmdb import LmdbStore
from tondo.features.online.reader import FeatureReader
from tondo.features.online.view_ids import view_id
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.system.clock import SystemClock
from tondo.features.values.keys import key_bytes
from tondo.serving.models.desired import DesiredState, save_state

EVENT_COUNT = 20_000
REQUEST_COUNT = 10_000
_BATCH_SIZE = 100
_TTL_US = 60_000_000
Rows = Sequence[dict[str, Any]]


def run(platform: Platform, size: int | None = None) -> Json:
    """Runs the benchmark with ``size`` events per view. Raises BadInput for fewer than 1,000."""
    events = resolve_size(size, EVENT_COUNT, 1_000)
    five_view_plan, card_plan, request_count = (
        flights_plan(),
        card_features_plan(),
        min(REQUEST_COUNT, events),
    )
    with tempfile.TemporaryDirectory() as folder:
        store = LmdbStore(Home(Path(folder)).online)
        cell_count = sum(
            populate_store(store, plan, events, SystemClock().now())
            for plan in (five_view_plan, card_plan)
        )
        rows = request_rows(five_view_plan, min(2_000, request_count))
        gc.collect()
        gc.freeze()  # as a replica does after loading
        l1_latencies = _measure_latencies(five_view_plan, store, rows, request_count, _TTL_US)
        cold_latencies = _measure_latencies(five_view_plan, store, rows, request_count, 0)
        lmdb_latencies = _time_raw_lmdb(
            Path(folder) / "bare", store, five_view_plan, rows, request_count
        )
        batch_latencies = _measure_latencies(
            card_plan, store, request_rows(card_plan, 2_000), request_count // 20, 0, _BATCH_SIZE
        )
        http_stats, http_ratio = _measure_http(
            Path(folder), card_plan, 3.0 if size is None else 0.3
        )
    gc.unfreeze()
    plans, online_settings = (
        {"5_views": five_view_plan, "1_view": flights_plan(1)},
        platform.settings.online,
    )
    return build_report(
        "online-store",
        seed=SEED,
        baseline="raw LMDB reads of the same cells; an HTTP server with a constant response",
        values={
            "features": len(five_view_plan.outputs),
            "views": len(five_view_plan.views),
            "cells": cell_count,
            "l1_p50_us": l1_latencies.at(50),
            "l1_cpu_us": l1_latencies.cpu_us,
            "lmdb_p50_us": cold_latencies.at(50),
            "lmdb_p99_us": cold_latencies.at(99),
            "lmdb_cpu_us": cold_latencies.cpu_us,
            "bare_lmdb_p50_us": lmdb_latencies.at(50),
            "batch100_p50_ms": round(batch_latencies.at(50) / 1_000, 2),
            "batch100_p99_ms": round(batch_latencies.at(99) / 1_000, 2),
            "batch100_cpu_ms": round(batch_latencies.cpu_us / 1_000, 2),
            **measure_cassandra(online_settings, plans, events),
            **measure_redis(plans, events),
            **measure_cache(online_settings, plans, events),
            **http_stats,
        },
        ratios={
            "lmdb_p50_vs_bare_get": cold_latencies.at(50) / lmdb_latencies.at(50),
            "http_throughput_vs_bare": http_ratio,
        },
        packages=("lmdb", "numpy", "uvicorn"),
    )


@dataclass(frozen=True, slots=True)
class ReadLatencies:
    """Per-request latencies and the mean CPU time per request, in microseconds."""

    each: npt.NDArray[np.float64]
    cpu_us: float

    def at(self, percent: float) -> float:
        """Returns a latency percentile, in microseconds."""
        return round(float(np.percentile(self.each, percent)), 1)


def _measure_latencies(
    plan: ServicePlan,
    store: LmdbStore,
    rows: Rows,
    request_count: int,
    ttl_us: int,
    batch_size: int = 1,
) -> ReadLatencies:
    """Measures sequential requests for ``batch_size`` rows each."""
    clock = SystemClock()
    reader = FeatureReader(plan, store, cache_us=ttl_us, clock=clock)
    batches = [list(rows[start : start + batch_size]) for start in range(0, len(rows), batch_size)]
    return _time_reads(
        lambda rows: reader.read(rows, [clock.now()] * batch_size), batches, request_count
    )


def _time_raw_lmdb(
    folder: Path, store: LmdbStore, plan: ServicePlan, rows: Rows, request_count: int
) -> ReadLatencies:
    """Times the baseline, which fetches the same cells directly from one LMDB file."""
    keys, cells, now = [], dict[bytes, bytes](), SystemClock().now()
    for row in rows:
        entities = [
            (view_id(part.view), key_bytes([row[name] for name in part.key_columns]) or b"")
            for part in plan.views
        ]
        keys.append(list[bytes]())
        for (view, entity), parts in zip(entities, store.read(entities, now), strict=True):
            for number, cell in enumerate((parts.tail, *parts.heads)):
                keys[-1].append(b"%d" % number + view.encode() + entity)
                if cell is not None:
                    cells[keys[-1][-1]] = cell
    with Checkpoint(folder) as raw_store:
        raw_store.save(1, {"cells": cells.items()})
        return _time_reads(lambda cell_keys: raw_store.get("cells", cell_keys), keys, request_count)


def _time_reads(
    read: Callable[[Any], object], inputs: Sequence[Any], request_count: int
) -> ReadLatencies:
    """Warms up on all inputs, then times ``request_count`` calls that cycle through them."""
    for item in inputs:
        read(item)
    times_us = np.empty(request_count)
    cpu_start = time.process_time()
    for number in range(request_count):
        start_ns = time.perf_counter_ns()
        read(inputs[number % len(inputs)])
        times_us[number] = (time.perf_counter_ns() - start_ns) / 1_000
    return ReadLatencies(
        times_us, round(1e6 * (time.process_time() - cpu_start) / request_count, 1)
    )


def _measure_http(folder: Path, plan: ServicePlan, seconds: float) -> tuple[Json, float]:
    """Measures a replica over HTTP, and its throughput relative to an echo server."""
    bodies = [orjson.dumps({"entities": row}) for row in request_rows(plan, 200)]
    save_state(Home(folder).serving_state, DesiredState(services=(to_data(plan),), generation=1))
    with run_replica(folder) as url:
        replica_stats = run_closed_loops(
            LoadTarget(f"{url}/v1/features/{plan.name}", bodies), seconds
        )
    port = find_free_port()
    command = [
        sys.executable,
        "-m",
        "uvicorn",
        "tondo.examples.bench.arms.echo:echo",
        f"--port={port}",
    ]
    url = f"http://{HOST}:{port}/"
    with run_server([*command, "--no-access-log", "--log-level=warning"], url):
        echo_stats = run_closed_loops(LoadTarget(url, bodies), seconds)
    values = {
        "http": "a replica's handler under uvicorn, without Ray Serve and HAProxy",
        "http_req_per_s": replica_stats[MAX_CONNECTIONS]["requests_per_s"],
        "http_p50_us": replica_stats[1]["p50_us"],
        "http_p99_us": replica_stats[1]["p99_us"],
        "http_errors": sum(stats["errors"] for stats in replica_stats.values()),
    }
    return values, replica_stats[MAX_CONNECTIONS]["requests_per_s"] / echo_stats[MAX_CONNECTIONS][
        "requests_per_s"
    ]
