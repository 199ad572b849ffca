"""Measures predictions through HAProxy with a million entities in each kind of online store.

A temporary platform with one replica serves the template's model, which reads two views. Cache hits
are for customers that were requested during the warm-up, and misses for customers that never were.
Afterwards, the logged features are compared with an offline recomputation.
"""

from __future__ import annotations

import random
import tempfile
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path
from statistics import median

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.cluster.lifecycle.service.processes import cluster_processes
from tondo.app.installation.compose import Platform
from tondo.examples.bench.cpu import actor_processes, measure_cpu, serving_processes, steal_time_s
from tondo.examples.bench.deployed import require_cluster
from tondo.examples.bench.load import (
    SEED,
    LoadTarget,
    OpenLoopLoad,
    measure_peak_throughput,
    run_open_loop,
)
from tondo.examples.bench.registry import BASELINES
from tondo.examples.bench.report import Json, build_report, resolve_size
from tondo.examples.bench.sandbox import Sandbox, create_sandbox
from tondo.examples.bench.temporary_stores import temporary_stores
from tondo.features.durations import DAY

ENTITY_COUNT = 1_000_000
_RATE, _HIT_RATE, _ROUNDS, _CONNECTIONS = 1_000, 0.9, 3, 32
_MAX_REQUESTS = 10_000
_SETTINGS = {"TONDO_SERVING_REPLICAS": "1", "TONDO_ONLINE_CACHE_S": "3600"}
_SERVICE = "return_risk"
_WITH_ACTORS, _ONLY_ACTORS = "cassandra_with_cache_actors", "cassandra_with_only_cache_actors"
_POOL = {"TONDO_ONLINE_CACHE_ACTORS": "1", "TONDO_ONLINE_SHARED_CACHE_S": "300"}


def run(platform: Platform, size: int | None = None) -> Json:
    """Benchmarks every available store with ``size`` customers. Raises BadInput below 5,000."""
    entities = resolve_size(size, ENTITY_COUNT, 5_000, "entities")
    results: dict[str, Json] = {}
    with (
        tempfile.TemporaryDirectory(prefix="tondo-", dir="/tmp") as folder,
        temporary_stores(Path(folder), platform.settings.online) as stores,
    ):
        sandbox = create_sandbox(Path(folder))
        _deploy_template(sandbox)
        _ingest_customers(sandbox, entities, platform.clock.now())
        if "cassandra" in stores:
            stores[_WITH_ACTORS] = {**stores["cassandra"], **_POOL}
            stores[_ONLY_ACTORS] = {**stores[_WITH_ACTORS], "TONDO_ONLINE_CACHE_S": "0"}
        for name, variables in stores.items():
            with_store = replace(
                sandbox, environment={**sandbox.environment, **_SETTINGS, **variables}
            )
            if name not in (_WITH_ACTORS, _ONLY_ACTORS):
                with_store.run("tondo", "features", "materialize", "buying", "returning", "--full")
            try:
                with_store.run("tondo", "up")
                results[name] = _measure(with_store, entities)
            finally:
                with_store.run("tondo", "down")
            check = orjson.loads(
                with_store.run("tondo", "features", "check", _SERVICE, "-o", "json")
            )
            results[name] |= {"checked_values": check["values"], "mismatches": check["mismatches"]}
    return build_report(
        "stores",
        seed=SEED,
        baseline=BASELINES["stores"],
        values={"entities": entities, "requests_per_s": _RATE, "hit_rate": _HIT_RATE, **results},
        ratios=_ratios(results),
        packages=("ray",),
    )


def _ratios(results: dict[str, Json]) -> dict[str, float | None]:
    def ratio(name: str, figure: str, base: str, base_figure: str) -> float | None:
        return results[name][figure] / results[base][base_figure] if name in results else None

    return {
        **{
            f"{name}_p95": ratio(name, "p95_ms", "embedded", "p95_ms")
            for name in ("redis", "cassandra", _WITH_ACTORS)
        },
        "pool_misses_vs_cassandra": ratio(
            _WITH_ACTORS, "misses_per_s", "cassandra", "misses_per_s"
        ),
        "pool_hits_vs_cassandra": ratio(_ONLY_ACTORS, "hits_per_s", "cassandra", "misses_per_s"),
    }


def _deploy_template(sandbox: Sandbox) -> None:
    sandbox.run("tondo", "init", "shop")
    try:
        sandbox.run("tondo", "deploy", subfolder="shop")
    finally:
        sandbox.run("tondo", "down")


def _ingest_customers(sandbox: Sandbox, entities: int, now: int) -> None:
    """Gives every customer an order and a return, so that both views have all entities."""
    rng = np.random.default_rng(SEED)
    ids = pa.array([f"m{number}" for number in range(entities)])
    times = pa.array(now - rng.integers(DAY, 20 * DAY, entities), pa.timestamp("us", tz="UTC"))
    orders = {
        "amount": np.round(rng.lognormal(3.3, 0.8, entities), 2),
        "items": rng.integers(1, 6, entities),
        "ordered_at": times,
        "returned": pa.repeat(True, entities),
    }
    for source, columns in {"orders": orders, "returns": {"returned_at": times}}.items():
        path = sandbox.folder / f"{source}.parquet"
        pq.write_table(pa.table({"order_id": ids, "customer_id": ids, **columns}), path)
        sandbox.run("tondo", "features", "ingest", source, str(path))


def _measure(sandbox: Sandbox, entities: int) -> Json:
    platform, rng = sandbox.platform(), random.Random(SEED)
    cluster, key = require_cluster(platform), platform.home.operator_key.read_text().strip()
    requests = min(_MAX_REQUESTS, entities // 4)
    unseen = rng.sample(range(entities), entities)

    def target(customers: Iterable[int]) -> LoadTarget:
        order = {"amount": 40.0, "items": 2}
        bodies = [{"entities": {"customer_id": f"m{n}"}, "request": order} for n in customers]
        return LoadTarget(
            f"{cluster.http}/v1/models/returns/predict", [*map(orjson.dumps, bodies)], key
        )

    cached = [unseen.pop() for _ in range(requests)]
    measure_peak_throughput(target(cached[:1]), 1, 1)  # an actor has then opened its store
    actors = actor_processes(cluster_processes(cluster), "FeatureCache")
    actor_bytes = max((actor.memory_info().rss for actor in actors), default=None)
    measure_peak_throughput(target(cached), 2 * requests, _CONNECTIONS)
    rounds, steal_s = [], steal_time_s()
    for _ in range(_ROUNDS):
        mixed = [each if rng.random() < _HIT_RATE else unseen.pop() for each in cached]
        rounds.append(run_open_loop(target(mixed), OpenLoopLoad(_RATE, requests)))
    steal_s = steal_time_s() - steal_s
    hits = measure_peak_throughput(target(cached), requests, _CONNECTIONS)
    misses = target(unseen[:requests])
    peak = measure_cpu(
        lambda: measure_peak_throughput(misses, requests, _CONNECTIONS),
        serving_processes(cluster),
    )
    return {
        **{f"{p}_ms": median(r[f"{p}_us"] for r in rounds) / 1_000 for p in ("p50", "p95", "p99")},
        "stolen_cpu_s": round(steal_s, 2),
        "empty_cache_actor_bytes": actor_bytes,
        "hits_per_s": hits["requests_per_s"],
        "misses_per_s": peak.measured["requests_per_s"],
        "replica_cpu_us_per_miss": peak.us_per_request("replicas"),
        **{
            kind: sum(r[kind] for r in (*rounds, hits, peak.measured))
            for kind in ("errors", "degraded")
        },
    }
