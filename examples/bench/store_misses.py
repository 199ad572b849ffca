"""Measures what cache misses cost a replica, and whether a paused store delays cache hits."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from statistics import median

import orjson
import psutil

from tondo.examples.bench.cpu import measure_cpu
from tondo.examples.bench.load import (
    LoadTarget,
    OpenLoopLoad,
    measure_peak_throughput,
    require_complete,
    run_open_loop,
)
from tondo.examples.bench.report import Json
from tondo.examples.bench.synthetic_replicas import run_replica, write_installation
from tondo.examples.bench.temporary_stores import Variables, open_installation, temporary_stores
from tondo.features.online.backends import OnlineSettings

Rows = Sequence[Mapping[str, object]]
_VIEWS, _CONNECTIONS, _ROUNDS = 4, 32, 5
_PAUSE_MS = 300
_HITS, _MISSES = OpenLoopLoad(1_000, 1_000, 32), OpenLoopLoad(50, 50, 32)


def measure_stores(
    folder: Path, settings: OnlineSettings, requests: int
) -> tuple[Json, dict[str, float | None]]:
    """Returns figures and ratios. A ratio is None if its store is not available."""
    with temporary_stores(folder, settings) as stores:
        for name, variables in stores.items():
            store = open_installation(folder / name, variables).online()
            rows = write_installation(folder / name, store, _VIEWS)
        cpu_us = _measure_misses(folder, stores, rows, requests)
        values: Json = {f"{name}_miss_cpu_us": us for name, us in cpu_us.items()}
        ratios = {
            f"{name}_miss_cpu_vs_embedded": cpu_us[name] / cpu_us["embedded"]
            if name in stores
            else None
            for name in ("redis", "cassandra")
        }
        ratios["cached_p99_during_pause"] = None
        if "redis" in stores:
            values |= _measure_pause(folder / "redis", stores["redis"], rows)
            ratios["cached_p99_during_pause"] = (
                values["cached_p99_with_pause_us"] / values["cached_p99_without_pause_us"]
            )
    return values, ratios


def _measure_misses(
    folder: Path, stores: Mapping[str, Variables], rows: Rows, requests: int
) -> dict[str, float]:
    """Returns the replica's CPU time (µs) per prediction with each store, without a cache."""
    cpu_us: dict[str, list[float]] = {name: [] for name in stores}
    with ExitStack() as stack:
        loads, replicas = {}, {}
        for name, variables in stores.items():
            others = set(psutil.Process().children())
            url = stack.enter_context(
                run_replica(folder / name, **variables, TONDO_ONLINE_CACHE_S="0")
            )
            replicas[name] = [*set(psutil.Process().children()) - others]
            loads[name] = partial(
                measure_peak_throughput, _target(url, rows), requests, _CONNECTIONS
            )
            loads[name]()
        for _ in range(_ROUNDS):
            for name, load in loads.items():
                usage = measure_cpu(load, replicas)
                require_complete(usage.measured)
                cpu_us[name].append(usage.us_per_request(name))
    return {name: median(rounds) for name, rounds in cpu_us.items()}


def _measure_pause(home: Path, variables: Variables, rows: Rows) -> Json:
    """Measures cache hits for a second, beside misses that Redis does or does not hold up."""
    import redis

    hit_p99s: dict[int, list[int]] = {0: [], _PAUSE_MS: []}
    slowest_misses = []
    with (
        run_replica(home, **variables, TONDO_ONLINE_CACHE_S="3600") as url,
        redis.Redis.from_url(variables["TONDO_ONLINE_REDIS_URL"]) as server,
        ThreadPoolExecutor(1) as pool,
    ):
        hits = _target(url, rows)
        measure_peak_throughput(hits, 2 * len(rows), _CONNECTIONS)
        for run, pause_ms in enumerate([0, _PAUSE_MS] * _ROUNDS):
            new_rows = [dict.fromkeys(rows[0], f"{run}-{n}") for n in range(_MISSES.requests)]
            server.client_pause(pause_ms)
            misses = pool.submit(run_open_loop, _target(url, new_rows), _MISSES)
            hit_p99s[pause_ms].append(require_complete(run_open_loop(hits, _HITS))["p99_us"])
            slowest_misses.append(misses.result()["max_us"])
    return {
        "cached_p99_without_pause_us": median(hit_p99s[0]),
        "cached_p99_with_pause_us": median(hit_p99s[_PAUSE_MS]),
        "slowest_miss_with_pause_us": median(slowest_misses[1::2]),
    }


def _target(url: str, rows: Rows) -> LoadTarget:
    bodies = [orjson.dumps({"entities": row}) for row in rows]
    return LoadTarget(
        f"{url}/v1/models/tier-1/predict", bodies, headers=["X-Request-Timeout-Seconds: 5"]
    )
