"""The result of ``tondo capacity``. A ``monthly`` cost is null if a price is unknown."""

from dataclasses import dataclass
from typing import TypedDict


@dataclass(frozen=True, slots=True)
class Workload:
    """The peak load that the platform must handle.

    Each prediction reads ``features`` features from ``views`` views. Each view holds ``entities``
    entities, whose popularity follows Zipf's law with ``exponent``. ``hit_rate`` is the fraction of
    reads served from caches; None estimates it for unbounded caches. ``model_bytes`` is the memory
    per model, and ``log_rate`` is the fraction of predictions logged. ``availability`` is the
    cluster's target uptime, and ``node_availability`` is the uptime of one node.

    A view's history has ``events_per_entity`` events per entity. It is materialized every
    ``refresh_interval_s`` seconds, in which ``changed_fraction`` of its entities get new events.
    """

    predictions_per_s: float
    features: int
    views: int
    entities: int
    exponent: float
    hit_rate: float | None
    models: int
    model_bytes: int
    log_rate: float
    events_per_s: float
    event_bytes: float
    retention_days: float
    availability: float
    node_availability: float
    events_per_entity: float
    changed_fraction: float
    refresh_interval_s: float


class CapacityReplicas(TypedDict):
    """The replica count and the CPU time per prediction, in microseconds."""

    number: int
    cpu_us: float


class CapacityReads(TypedDict):
    """The distribution of feature reads across the caches and the online store."""

    replica_cache_hit_rate: float
    redis_per_s: int
    cassandra_per_s: int


class CapacityNodes(TypedDict):
    """A node group. ``number`` includes spare nodes; ``cpus`` and ``bytes`` are totals."""

    kind: str
    number: int
    spare: int
    cpus: float
    bytes: float
    decided_by: str
    monthly: float | None


class CapacityStorage(TypedDict):
    """The size of events and logged predictions at the end of the retention period."""

    bytes: int
    monthly: float | None


class CapacityMaterialization(TypedDict):
    """The CPU seconds of one view's full load and refresh, and the average load of all views."""

    full_load_cpu_s: float
    refresh_cpu_s: float
    incremental: bool
    cpus: float
    writes_per_s: float


@dataclass(frozen=True, slots=True)
class Bottleneck:
    """A potential bottleneck, its utilization (``load``, 1 is saturated) and the remedy."""

    part: str
    load: float
    why: str
    then: str


@dataclass(frozen=True, slots=True)
class BenchmarkValue:
    """A named benchmark measurement and the report it came from."""

    name: str
    value: float
    source: str


class CapacityPlan(TypedDict):
    """A workload's nodes, storage and costs, plus its bottlenecks by descending utilization."""

    load: Workload
    replicas: CapacityReplicas
    reads: CapacityReads
    nodes: list[CapacityNodes]
    storage: CapacityStorage
    materialization: CapacityMaterialization
    monthly: float | None
    currency: str
    limits: list[Bottleneck]
    measured: list[BenchmarkValue]
