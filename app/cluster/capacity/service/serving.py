"""Estimates the replicas that a workload needs, and their cache and store reads."""

from __future__ import annotations

import math
from dataclasses import dataclass

from tondo.app.cluster.capacity.results import Workload
from tondo.app.cluster.capacity.service.measurements import STEADY_RATE, Measurements
from tondo.serving.capacity.autoscaling import TARGET_LOAD
from tondo.serving.capacity.caches import PopularityDistribution

BENCHMARK_FEATURES, BENCHMARK_VIEWS = 28, 5
"""The size of a prediction that the benchmark stands for. Its model is a little larger."""
REPLICA_CACHE_TTL_S, SHARED_CACHE_TTL_S = 60.0, 300.0
"""The defaults of ``online.cache_s`` and ``online.shared_cache_s``."""
_MIN_VIEWS, _MAX_VIEWS = 1, 5
"""The number of views per request in the online store benchmarks."""
_MAX_ITERATIONS = 100
_REPLICA_CPU_US = "serving.replicas_cpu_us_per_prediction"


@dataclass(frozen=True, slots=True)
class TierLoad:
    """The read load on a cache or store, with CPU time (µs) per prediction.

    ``read_by`` is the fraction of predictions that reach this tier, and ``missing`` is the fraction
    of entities that all earlier tiers missed.
    """

    missing: float
    read_by: float
    client_us: float
    server_us: float


@dataclass(frozen=True, slots=True)
class ReadLoad:
    """The read load on Redis, as the shared cache or the store, and on Cassandra behind it."""

    redis: TierLoad
    cassandra: TierLoad


@dataclass(frozen=True, slots=True)
class ReplicaEstimate:
    """The required replica count, CPU time per prediction (µs) and resulting read load."""

    number: int
    cpu_us: float
    reads: ReadLoad


def plan_replicas(
    workload: Workload,
    popularity: PopularityDistribution,
    benchmarks: Measurements,
    model_bytes: int,
    has_cassandra: bool,
) -> ReplicaEstimate:
    """Finds the fewest replicas that meet the latency limits and the autoscaler's target.

    Adding replicas lowers each local cache's hit rate, so the count is raised until it converges.
    Each replica has ``model_bytes`` of memory for models.
    """
    min_replicas = max(1, math.ceil(workload.models * workload.model_bytes / model_bytes))
    base_cpu_us, replica_count = _prediction_cpu_us(workload, benchmarks), min_replicas
    load = min(TARGET_LOAD, benchmarks[STEADY_RATE] * benchmarks[_REPLICA_CPU_US] / 1e6)
    for _ in range(_MAX_ITERATIONS):
        reads = plan_reads(workload, popularity, benchmarks, replica_count, has_cassandra)
        cpu_us = base_cpu_us + reads.redis.client_us + reads.cassandra.client_us
        required_count = max(
            min_replicas, math.ceil(workload.predictions_per_s * cpu_us / 1e6 / load)
        )
        if required_count <= replica_count:
            break
        replica_count = required_count
    return ReplicaEstimate(replica_count, cpu_us, reads)


def _prediction_cpu_us(workload: Workload, benchmarks: Measurements) -> float:
    """Estimates CPU time per prediction (µs) when all features hit the replica cache.

    For requests smaller than the benchmark's, only the feature lookup is scaled down. For larger
    requests, the total is scaled up, which gives an upper bound.
    """
    total_us = benchmarks[_REPLICA_CPU_US]
    scale = max(workload.features / BENCHMARK_FEATURES, workload.views / BENCHMARK_VIEWS)
    if scale >= 1:
        return total_us * scale
    return total_us - benchmarks["serving.steps_us.features"] * (1 - scale)


def plan_reads(
    workload: Workload,
    popularity: PopularityDistribution,
    benchmarks: Measurements,
    replicas: float,
    has_cassandra: bool,
) -> ReadLoad:
    """Estimates the reads of so many replicas. Only Cassandra has a shared cache."""
    rate, total_hit_rate = workload.predictions_per_s, workload.hit_rate
    if total_hit_rate is None:
        total_hit_rate = popularity.hit_rate(rate, SHARED_CACHE_TTL_S)
    local_hit_rate = min(total_hit_rate, popularity.hit_rate(rate / replicas, REPLICA_CACHE_TTL_S))
    if not has_cassandra:
        redis = _estimate_tier("online-store.redis", workload.views, 1 - local_hit_rate, benchmarks)
        return ReadLoad(redis, cassandra=TierLoad(0.0, 0.0, 0.0, 0.0))
    return ReadLoad(
        redis=_estimate_tier(
            "online-store.redis_cache", workload.views, 1 - local_hit_rate, benchmarks
        ),
        cassandra=_estimate_tier(
            "online-store.cassandra", workload.views, 1 - total_hit_rate, benchmarks
        ),
    )


def _estimate_tier(
    name: str, view_count: int, miss_rate: float, benchmarks: Measurements
) -> TierLoad:
    """Estimates a tier's load, assuming independent misses and a linear cost per view."""
    read_fraction = 1 - (1 - miss_rate) ** view_count

    def estimate_cpu_us(side: str) -> float:
        one_view_us, five_views_us = (
            benchmarks[f"{name}_{size}_{side}_cpu_us"] for size in ("1_view", "5_views")
        )
        per_view_us = max(0.0, (five_views_us - one_view_us) / (_MAX_VIEWS - _MIN_VIEWS))
        return (
            max(0.0, one_view_us - per_view_us) * read_fraction
            + per_view_us * view_count * miss_rate
        )

    return TierLoad(miss_rate, read_fraction, estimate_cpu_us("client"), estimate_cpu_us("server"))
