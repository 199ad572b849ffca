"""The replicas that a load takes, and how often they read from servers."""

from __future__ import annotations

import math
from dataclasses import dataclass

from tondo.app.capacity.service.caches import Popularity
from tondo.app.capacity.service.measured import Measurements
from tondo.app.capacity.service.workload import Workload
from tondo.serving.capacity.autoscaling import SHARE

FEATURES, VIEWS = 28, 5
"""What the model of the serving benchmark reads for each prediction."""
REPLICA_CACHE_S, SHARED_CACHE_S = 60.0, 300.0
"""The defaults of ``online.cache_s`` and ``online.shared_cache_s``."""
_FEW, _MANY = 1, 5
"""The views of a request in the benchmarks of servers."""
_ROUNDS = 100


@dataclass(frozen=True, slots=True)
class Tier:
    """A server that is read: by which share of the predictions, and the CPU µs for each of them.

    ``missing`` is the share of entities that no tier before it had.
    """

    missing: float
    read_by: float
    client_us: float
    server_us: float


@dataclass(frozen=True, slots=True)
class Reads:
    """The features of a prediction on their way through the shared cache and the store."""

    cache: Tier
    store: Tier


@dataclass(frozen=True, slots=True)
class Replicas:
    """A number of replicas, the CPU time that each prediction takes there, and what it reads."""

    number: int
    cpu_us: float
    reads: Reads


def plan_replicas(
    load: Workload, popularity: Popularity, measured: Measurements, model_bytes: int
) -> Replicas:
    """The fewest that are busy for no more than 60 % of the time, as the autoscaler wants.

    More replicas find less in their own caches, because each sees fewer requests, so the number is
    raised until it suffices. Each has ``model_bytes`` of memory for models.
    """
    least = max(1, math.ceil(load.models * load.model_bytes / model_bytes))
    base, number = _answering_us(load, measured), least
    for _ in range(_ROUNDS):
        reads = plan_reads(load, popularity, measured, number)
        cpu_us = base + reads.cache.client_us + reads.store.client_us
        needed = max(least, math.ceil(load.predictions_per_s * cpu_us / 1e6 / SHARE))
        if needed <= number:
            break
        number = needed
    return Replicas(number, cpu_us, reads)


def _answering_us(load: Workload, measured: Measurements) -> float:
    """The CPU time of a prediction whose features are in the replica's cache.

    With fewer features or views than in the benchmark only the look-up is shorter; with more of
    them everything takes longer, which is an upper bound.
    """
    whole = measured["serving.replicas_cpu_us_per_prediction"]
    size = max(load.features / FEATURES, load.views / VIEWS)
    if size >= 1:
        return whole * size
    return whole - measured["serving.steps_us.features"] * (1 - size)


def plan_reads(
    load: Workload, popularity: Popularity, measured: Measurements, replicas: float
) -> Reads:
    """What reaches the shared cache and the store if so many replicas answer."""
    rate, together = load.predictions_per_s, load.hit_rate
    if together is None:
        together = popularity.hit_rate(rate, SHARED_CACHE_S)
    alone = min(together, popularity.hit_rate(rate / replicas, REPLICA_CACHE_S))
    return Reads(
        cache=_tier("online-store.redis_cache", load.views, 1 - alone, measured),
        store=_tier("online-store.cassandra", load.views, 1 - together, measured),
    )


def _tier(name: str, views: int, missing: float, measured: Measurements) -> Tier:
    """The cost grows in a line with the views that are read; entities are missing independently."""
    read_by = 1 - (1 - missing) ** views

    def cost(side: str) -> float:
        few, many = (measured[f"{name}_{size}_{side}_cpu_us"] for size in ("1_view", "5_views"))
        each = max(0.0, (many - few) / (_MANY - _FEW))
        return max(0.0, few - each) * read_by + each * views * missing

    return Tier(missing, read_by, cost("client"), cost("server"))
