"""Formats a capacity plan for the terminal."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence

from tondo.app.cluster.capacity.results import Workload
from tondo.app.cluster.capacity.service.nodes import NodeGroup
from tondo.app.cluster.capacity.service.plan import CapacityEstimate
from tondo.app.cluster.capacity.service.prices import NodeType, Prices
from tondo.app.terminal.text import align_columns, format_count

_BYTE_UNITS = ("bytes", "kB", "MB", "GB", "TB", "PB", "EB")
_UNKNOWN_PLACEHOLDER = "-"
_MAX_LOAD_AS_PERCENT = 10


def format_plan_lines(load: Workload, plan: CapacityEstimate, prices: Prices) -> Iterator[str]:
    """Yields the report's lines: nodes, reads, storage, limits and measurements."""
    replicas = plan.replicas
    yield (
        f"{load.predictions_per_s:,.0f} predictions/s, {format_count(load.features, 'feature')} "
        f"from {format_count(load.views, 'view')}: {format_count(replicas.number, 'replica')}, "
        f"{replicas.cpu_us:,.0f} µs of CPU time per prediction"
    )
    yield (
        f"Assumes --entities {load.entities}, --availability {load.availability:g} and "
        f"{'Cassandra' if plan.has_cassandra else 'Redis'} as the online store"
    )
    yield from _format_table("NODES", ["NUMBER", "EACH", "NEEDED", "PER MONTH", "DECIDED BY"], [
        [row.kind, _format_node_count(row), _format_node_size(prices.nodes[row.kind]),
         _format_requirements(row),
         _format_price(cost, prices), row.decided_by]
        for row, cost in zip(plan.nodes, plan.monthly, strict=True)
    ])  # fmt: skip
    yield from _format_table(
        "READS OF FEATURES", ["ANSWERS", "REQUESTS/S"], _format_read_load_rows(load, plan)
    )
    yield ""
    cost = plan.storage_monthly
    yield (
        f"STORAGE  at most {_format_bytes(plan.storage_bytes)} in the lake after "
        f"{load.retention_days:g} days"
        + ("" if cost is None else f": {_format_price(cost, prices)} per month")
    )
    loads = plan.materialization
    yield (
        f"MATERIALIZATION  CPU time per view: {loads.full_load_cpu_s:,.1f} s for a full load, "
        f"{loads.refresh_cpu_s:,.1f} s per refresh. On average, all refreshes use "
        f"{loads.cpus:,.2f} cores and {loads.writes_per_s:,.0f} writes/s"
    )
    yield from _format_table("BREAKS FIRST", ["LOAD", "BECAUSE", "WHAT TO DO"], [
        [row.part, _format_utilization(row.load), row.why, row.then if row.load > 1 else "nothing"]
        for row in plan.limits
    ])  # fmt: skip
    yield from _format_table("MEASURED", ["VALUE", "BY"], [
        [row.name, f"{row.value:,.12g}", row.source] for row in plan.measured
    ])  # fmt: skip


def _format_table(
    name: str, columns: Sequence[str], rows: Sequence[Sequence[str]]
) -> Iterator[str]:
    yield ""
    yield from align_columns([[name, *columns], *rows])


def _format_read_load_rows(workload: Workload, plan: CapacityEstimate) -> list[list[str]]:
    redis, cassandra = plan.replicas.reads.redis, plan.replicas.reads.cassandra
    rate = workload.predictions_per_s
    rows = [
        ["replica caches", f"{1 - redis.missing:.1%}", _UNKNOWN_PLACEHOLDER],
        ["Redis", f"{redis.missing - cassandra.missing:.1%}", f"{rate * redis.read_by:,.0f}"],
    ]
    if plan.has_cassandra:
        rows.append(["Cassandra", f"{cassandra.missing:.1%}", f"{rate * cassandra.read_by:,.0f}"])
    return rows


def _format_node_count(nodes: NodeGroup) -> str:
    return f"{nodes.number:,}" + (f" ({nodes.spare:,} spare)" if nodes.spare else "")


def _format_node_size(node: NodeType) -> str:
    return f"{node.cpus} CPUs, {node.memory_gb:g} GB, disk {node.disk_gb:g} GB"


def _format_requirements(nodes: NodeGroup) -> str:
    """Formats the total cores and bytes required, or a dash if they were not measured."""
    parts = [format_count(math.ceil(nodes.cpus), "core")] if nodes.cpus else []
    return (
        ", ".join([*parts, *([_format_bytes(nodes.bytes)] if nodes.bytes else [])])
        or _UNKNOWN_PLACEHOLDER
    )


def _format_utilization(utilization: float) -> str:
    return (
        f"{utilization:.0%}" if utilization < _MAX_LOAD_AS_PERCENT else f"{utilization:,.0f} times"
    )


def _format_price(cost: float | None, prices: Prices) -> str:
    return _UNKNOWN_PLACEHOLDER if cost is None else f"{cost:,.0f} {prices.currency}".strip()


def _format_bytes(count: float) -> str:
    units = list(_BYTE_UNITS)
    while count >= 999.5 and len(units) > 1:
        count, units = count / 1000, units[1:]
    return f"{count:.3g} {units[0]}"
