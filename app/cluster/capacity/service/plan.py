"""Sizes a cluster for a workload using benchmark results, and identifies bottlenecks."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from math import floor, log10

from tondo.app.cluster.capacity.results import BenchmarkValue, Bottleneck, Workload
from tondo.app.cluster.capacity.service.materialization import (
    MaterializationEstimate,
    plan_materialization,
)
from tondo.app.cluster.capacity.service.measurements import Measurements
from tondo.app.cluster.capacity.service.nodes import (
    DAY_S,
    GB,
    NodeGroup,
    prediction_writer_cpus,
    size_cache_nodes,
    size_cassandra_nodes,
    size_log_nodes,
    size_redis_nodes,
    size_serving_nodes,
)
from tondo.app.cluster.capacity.service.prices import Prices
from tondo.app.cluster.capacity.service.serving import ReplicaEstimate, plan_replicas
from tondo.app.installation.settings import ServingSettings, Settings
from tondo.features.online.backends import ONLINE_STORES
from tondo.serving.capacity.caches import PopularityDistribution

_MAX_RAY_NODES = 2_000
"""The largest cluster size that Ray is tested with.

https://github.com/ray-project/ray/blob/master/release/benchmarks/README.md
"""
_SPLIT_HINT = "Split the models across multiple installations."


@dataclass(frozen=True, slots=True)
class CapacityEstimate:
    """A workload's required resources, monthly costs and bottlenecks.

    ``storage_bytes`` is the size of events and logged predictions in the lake at the end of the
    retention period. Unknown prices are None.
    """

    has_cassandra: bool
    replicas: ReplicaEstimate
    materialization: MaterializationEstimate
    nodes: Sequence[NodeGroup]
    monthly: Sequence[float | None]
    storage_bytes: float
    storage_monthly: float | None
    limits: Sequence[Bottleneck]
    measured: Sequence[BenchmarkValue]

    @property
    def total(self) -> float | None:
        """The total monthly cost, or None if any price is unknown."""
        costs = [*self.monthly, self.storage_monthly if self.storage_bytes else 0.0]
        known_costs = [cost for cost in costs if cost is not None]
        return sum(known_costs) if len(known_costs) == len(costs) else None


def plan_capacity(
    workload: Workload, benchmarks: Measurements, prices: Prices, settings: Settings
) -> CapacityEstimate:
    """Plans capacity for peak load, at no more than 60% utilization.

    Several machines cannot share the embedded store, so its plan has Cassandra.
    """
    has_cassandra = not ONLINE_STORES[settings.online.store].lends_redis
    popularity = PopularityDistribution.zipf(workload.entities, workload.exponent)
    replicas = plan_replicas(
        workload, popularity, benchmarks, settings.serving.model_bytes, has_cassandra
    )
    loads = plan_materialization(workload, benchmarks)
    serving_group = size_serving_nodes(workload, replicas, benchmarks, prices, settings, loads.cpus)
    if not has_cassandra:
        store_groups = [
            size_redis_nodes(workload, replicas, benchmarks, prices, loads.writes_per_s)
        ]
    else:
        store_groups = [
            size_cache_nodes(workload, replicas, popularity, benchmarks, prices),
            size_cassandra_nodes(workload, replicas, benchmarks, prices, loads.writes_per_s),
        ]
    nodes = [
        NodeGroup("head", 1, 0, 0, 0, "one, without replicas"),
        serving_group,
        *store_groups,
        *([size_log_nodes(workload, prices)] if workload.events_per_s else []),
    ]
    cpu_hour_price = settings.training.cpu_hour_price
    log_bytes_per_s = (
        workload.predictions_per_s * workload.log_rate * benchmarks["writers.prediction_bytes"]
    )
    storage_bytes = (
        (log_bytes_per_s + workload.events_per_s * workload.event_bytes)
        * workload.retention_days
        * DAY_S
    )
    price = prices.storage_gb_month
    return CapacityEstimate(
        has_cassandra=has_cassandra,
        replicas=replicas,
        materialization=loads,
        nodes=nodes,
        monthly=[prices.monthly_cost(group.kind, group.number, cpu_hour_price) for group in nodes],
        storage_bytes=storage_bytes,
        storage_monthly=None if price is None else storage_bytes / GB * price,
        limits=_find_bottlenecks(
            workload, replicas, loads, serving_group, benchmarks, settings.serving, has_cassandra
        ),
        measured=sorted(benchmarks.used.values(), key=lambda measurement: measurement.name),
    )


def _find_bottlenecks(
    workload: Workload,
    replicas: ReplicaEstimate,
    loads: MaterializationEstimate,
    nodes: NodeGroup,
    benchmarks: Measurements,
    settings: ServingSettings,
    has_cassandra: bool,
) -> list[Bottleneck]:
    """Returns the bottlenecks, highest utilization first."""
    rate, port_count = (
        workload.predictions_per_s,
        settings.last_replica_port - settings.first_replica_port,
    )
    writer_load = prediction_writer_cpus(workload, benchmarks) / (nodes.number - nodes.spare)
    redis_part = "the shared cache" if has_cassandra else "the online store"
    redis_setting = "cache_redis_url" if has_cassandra else "redis_url"
    bottlenecks = [
        Bottleneck(
            "the prediction writer", writer_load,
            "one process commits each node's prediction logs",
            "Set serving.log_rate to "
            f"{_format_rounded_down(workload.log_rate / writer_load)} or less."
            if writer_load else "",
        ),
        Bottleneck(
            "the event writer", workload.events_per_s * benchmarks["writers.event_cpu_us"] / 1e6,
            "one process appends all events that are sent over HTTP",
            "Send events to several installations.",
        ),
        Bottleneck(
            "the refresh of a view",
            loads.refresh_cpu_s / workload.refresh_interval_s if loads.is_incremental else 0.0,
            "one process updates all changed entities",
            "Stream the source instead, or split the view.",
        ),
        Bottleneck(
            redis_part, rate * replicas.reads.redis.server_us / 1e6,
            "Redis uses one core", f"Point online.{redis_setting} to a Redis Cluster.",
        ),
        Bottleneck(
            "the ports of replicas", replicas.number / (port_count + 1),
            "each replica needs a port, starting at serving.first_replica_port",
            "Set serving.last_replica_port.",
        ),
        Bottleneck(
            "HAProxy's health checks",
            replicas.number * benchmarks["serving.haproxy_cpu_us_per_prediction"] / 1e6,
            "each node checks every replica once a second; a check costs as much as a prediction",
            _SPLIT_HINT,
        ),
        Bottleneck(
            "the nodes of a Ray cluster", nodes.number / _MAX_RAY_NODES,
            f"Ray is tested with up to {_MAX_RAY_NODES:,} nodes",
            _SPLIT_HINT,
        ),
    ]  # fmt: skip
    return sorted(bottlenecks, key=lambda bottleneck: -bottleneck.load)


def _format_rounded_down(number: float) -> str:
    """Formats a number, rounded down to two significant digits."""
    unit = 10.0 ** (floor(log10(number)) - 1)
    return f"{floor(number / unit) * unit:.2g}"
