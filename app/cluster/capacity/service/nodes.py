"""Computes how many nodes of each kind a workload needs, and the limiting resource."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass, replace

from tondo.app.cluster.capacity.results import Workload
from tondo.app.cluster.capacity.service.measurements import Measurements
from tondo.app.cluster.capacity.service.prices import NodeKind, NodeType, Prices
from tondo.app.cluster.capacity.service.serving import SHARED_CACHE_TTL_S, ReplicaEstimate
from tondo.app.installation.settings import Settings
from tondo.app.terminal.text import format_count
from tondo.features.system.ray_internals.haproxy import haproxy_threads
from tondo.serving.capacity.autoscaling import TARGET_LOAD
from tondo.serving.capacity.caches import PopularityDistribution

GB, DAY_S = 1e9, 86_400
_VERSIONS_PER_VIEW = 2
"""Versions stored per view: the current version, plus the previous or next."""
_MAX_DISK_UTILIZATION = 0.5
"""Maximum disk utilization, since compaction may double the space used."""
_BENCHMARK_AGGREGATIONS = 5
"""The number of features per entity in the stream benchmark."""


@dataclass(frozen=True, slots=True)
class NodeGroup:
    """The required nodes of one kind. ``number`` includes the ``spare`` nodes.

    ``cpus`` (cores) and ``bytes`` (memory, or disk for Cassandra and Kafka) are totals across the
    nodes.
    """

    kind: NodeKind
    number: int
    spare: int
    cpus: float
    bytes: float
    decided_by: str


def size_serving_nodes(
    workload: Workload,
    replicas: ReplicaEstimate,
    benchmarks: Measurements,
    prices: Prices,
    settings: Settings,
    materialization_cpus: float,
) -> NodeGroup:
    """Sizes serving nodes: a core per replica or worker, one for Ray, HAProxy and the log."""
    node, worker_count = prices.nodes["serving"], _count_stream_workers(workload, benchmarks)
    loader_count = math.ceil(materialization_cpus / TARGET_LOAD)
    process_count = replicas.number + worker_count + loader_count
    process_bytes = benchmarks["serving.replica_memory_bytes"]
    process_bytes += workload.models * workload.model_bytes / replicas.number
    idle_bytes = benchmarks["demo.idle_memory_bytes"] + settings.ray.object_store_bytes
    threads = settings.serving.haproxy_threads or haproxy_threads(node.cpus)
    proxy_us_per_s = (
        workload.predictions_per_s * benchmarks["serving.haproxy_cpu_us_per_prediction"]
    )
    proxy_cpus = proxy_us_per_s / 1e6 / TARGET_LOAD
    writer_cpus = prediction_writer_cpus(workload, benchmarks) / TARGET_LOAD
    cpus = process_count + proxy_cpus + writer_cpus
    max_processes = {
        "CPU": (node.cpus - 1.0) * process_count / cpus,
        "memory": (node.memory_gb * GB - idle_bytes) / process_bytes,
        "serving.haproxy_threads": threads * process_count / proxy_cpus,
        "one prediction writer per node": process_count / writer_cpus if writer_cpus else math.inf,
    }
    reason = min(max_processes, key=lambda name: max_processes[name])
    node_count = math.ceil(process_count / max(1, math.floor(max_processes[reason])))
    spare_count = spare_node_count(node_count, workload.node_availability, workload.availability)
    counts = format_count(replicas.number, "replica"), format_count(worker_count, "stream worker")
    text = f"{reason}: {', '.join(counts)}"
    text += f", {loader_count:,} for materialization"
    return NodeGroup(
        "serving",
        node_count + spare_count,
        spare_count,
        cpus,
        process_count * process_bytes,
        text,
    )


def _count_stream_workers(workload: Workload, benchmarks: Measurements) -> int:
    """Returns the number of stream workers needed, at one core each.

    With many entities, nearly every event loads and rewrites a different entity's state.
    """
    if not workload.events_per_s:
        return 0
    events_per_cpu_s = benchmarks["growth.streams_events_per_cpu_s_returning"]
    return math.ceil(workload.events_per_s / (TARGET_LOAD * events_per_cpu_s))


def size_cache_nodes(
    workload: Workload,
    replicas: ReplicaEstimate,
    popularity: PopularityDistribution,
    benchmarks: Measurements,
    prices: Prices,
) -> NodeGroup:
    """Sizes the shared Redis cache. It has no spares: losing a node only adds latency."""
    cell_count = workload.views * popularity.held(workload.predictions_per_s, SHARED_CACHE_TTL_S)
    size = cell_count * benchmarks["online-store.redis_cache_5_views_bytes_per_cell"]
    cpus = workload.predictions_per_s * replicas.reads.redis.server_us / 1e6
    nodes_for_memory = size / (prices.nodes["redis"].memory_gb * GB)
    return _size_group("redis", {"CPU": cpus / TARGET_LOAD, "memory": nodes_for_memory}, cpus, size)


def size_redis_nodes(
    workload: Workload,
    replicas: ReplicaEstimate,
    benchmarks: Measurements,
    prices: Prices,
    refresh_writes_per_s: float,
) -> NodeGroup:
    """Sizes Redis as the store: primaries that use one core each, and a replica for each."""
    read_us = workload.predictions_per_s * replicas.reads.redis.server_us
    writes_per_s = workload.events_per_s + refresh_writes_per_s
    write_us = writes_per_s * benchmarks["online-store.redis_cell_written_server_cpu_us"]
    cpus, size = (read_us + write_us) / 1e6, _store_bytes(workload, benchmarks)
    nodes_for_memory = size / (prices.nodes["redis"].memory_gb * GB)
    needs = {"CPU": cpus / TARGET_LOAD, "memory": nodes_for_memory}
    group = _size_group("redis", needs, cpus + write_us / 1e6, 2 * size)
    return replace(group, number=2 * group.number, spare=group.number)


def size_cassandra_nodes(
    workload: Workload,
    replicas: ReplicaEstimate,
    benchmarks: Measurements,
    prices: Prices,
    refresh_writes_per_s: float,
) -> NodeGroup:
    """Sizes Cassandra, with enough replicas to meet the availability target.

    Assumes that each quorum member bears the full cost of a read, and each replica the full cost of
    a write.
    """
    node, replication = (
        prices.nodes["cassandra"],
        replication_factor(workload.node_availability, workload.availability),
    )
    read_us = (
        workload.predictions_per_s * replicas.reads.cassandra.server_us * (replication // 2 + 1)
    )
    writes_per_s = workload.events_per_s + refresh_writes_per_s
    write_us = writes_per_s * benchmarks["online-store.cassandra_cell_written_server_cpu_us"]
    cpus = (read_us + write_us * replication) / 1e6
    size = _store_bytes(workload, benchmarks) * replication
    nodes_by_resource = {
        "CPU": cpus / TARGET_LOAD / node.cpus,
        "disk": size / _usable_disk_bytes(node),
    }
    return _size_group(
        "cassandra", nodes_by_resource | {f"{replication} copies": replication}, cpus, size
    )


def _store_bytes(workload: Workload, benchmarks: Measurements) -> float:
    """Returns the size of one copy of the online store."""
    # The benchmark measured five aggregations. Scale linearly for larger views.
    scale = max(1.0, workload.features / workload.views / _BENCHMARK_AGGREGATIONS)
    entity_bytes = benchmarks["stream.online_bytes_per_key"] * scale
    return workload.entities * workload.views * entity_bytes * _VERSIONS_PER_VIEW


def size_log_nodes(workload: Workload, prices: Prices) -> NodeGroup:
    """Sizes Kafka by disk space. Broker CPU usage was not measured."""
    replication = replication_factor(workload.node_availability, workload.availability)
    size = (
        workload.events_per_s * workload.event_bytes * workload.retention_days * DAY_S * replication
    )
    nodes_by_resource = {
        "disk": size / _usable_disk_bytes(prices.nodes["kafka"]),
        f"{replication} copies": replication,
    }
    return _size_group("kafka", nodes_by_resource, 0, size)


def _size_group(
    kind: NodeKind, nodes_by_resource: Mapping[str, float], cpus: float, size: float
) -> NodeGroup:
    """Sizes a node group by its most constrained resource."""
    reason = max(nodes_by_resource, key=lambda name: nodes_by_resource[name])
    return NodeGroup(kind, max(1, math.ceil(nodes_by_resource[reason])), 0, cpus, size, reason)


def _usable_disk_bytes(node: NodeType) -> float:
    return _MAX_DISK_UTILIZATION * node.disk_gb * GB


def cluster_availability(nodes: int, required_nodes: int, uptime: float) -> float:
    """Returns the probability that ``required_nodes`` or more independent nodes are up."""
    if uptime >= 1:
        return 1.0
    log_downtime, log_factorial = math.log1p(-uptime), math.lgamma(nodes + 1)
    return math.fsum(
        math.exp(
            log_factorial - math.lgamma(failed_nodes + 1) - math.lgamma(nodes - failed_nodes + 1)
            + failed_nodes * log_downtime + (nodes - failed_nodes) * math.log(uptime)
        )
        for failed_nodes in range(nodes - required_nodes + 1)
    )  # fmt: skip


def spare_node_count(required_nodes: int, uptime: float, availability: float) -> int:
    """Returns the minimum number of spare nodes that meets the availability target."""
    count = 0
    while cluster_availability(required_nodes + count, required_nodes, uptime) < availability:
        count += 1
    return count


def replication_factor(uptime: float, availability: float) -> int:
    """Returns the smallest odd replication factor (3 or more) that meets the target."""
    factor = 3
    while cluster_availability(factor, factor // 2 + 1, uptime) < availability:
        factor += 2
    return factor


def prediction_writer_cpus(workload: Workload, benchmarks: Measurements) -> float:
    """Returns the cores that committing the prediction log takes."""
    return (
        workload.predictions_per_s
        * workload.log_rate
        * benchmarks["writers.prediction_cpu_us"]
        / 1e6
    )
