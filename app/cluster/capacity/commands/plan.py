"""``tondo capacity``: estimates the nodes, stores and costs for a workload."""

from __future__ import annotations

import math
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from tondo.app.errors import BadInput, usage
from tondo.app.terminal.output import Output, OutputOption, show_result

if TYPE_CHECKING:
    from tondo.app.cluster.capacity.results import CapacityPlan, Workload
    from tondo.app.cluster.capacity.service.plan import CapacityEstimate


def capacity(
    predictions_per_s: Annotated[float, typer.Option(min=1, help="Peak predictions per second.")],
    features: Annotated[int, typer.Option(min=1, help="Features read per prediction.")] = 28,
    views: Annotated[
        int | None,
        typer.Option(min=1, help="Number of feature views.  [default: one per six features]"),
    ] = None,
    entities: Annotated[
        int, typer.Option(min=1, help="Number of entities per feature view.")
    ] = 10_000_000,
    skew: Annotated[
        float, typer.Option(min=0, max=5, help="Zipf exponent of entity popularity.")
    ] = 1.1,
    hit_rate: Annotated[
        float | None,
        typer.Option(min=0, max=1, help="Cache hit rate.  [default: computed]"),
    ] = None,
    models: Annotated[int, typer.Option(min=1, help="Number of deployed models.")] = 1,
    model_bytes: Annotated[
        int, typer.Option(min=1, help="Memory per model in bytes; 100 trees use 82 kB.")
    ] = 82_000,
    log_rate: Annotated[
        float | None,
        typer.Option(
            min=0, max=1, help="Fraction of predictions logged.  [default: from settings]"
        ),
    ] = None,
    events_per_s: Annotated[float, typer.Option(min=0, help="Stream events per second.")] = 0,
    event_bytes: Annotated[
        float | None,
        typer.Option(min=1, help="Event size in bytes.  [default: size of a card payment]"),
    ] = None,
    retention: Annotated[str, typer.Option(help="Retention period for events and logs.")] = "30d",
    events_per_entity: Annotated[
        float, typer.Option(min=1, help="Average events per entity in a view's entire history.")
    ] = 10,
    refresh_every: Annotated[
        str, typer.Option(help="Time between materializations of a view.")
    ] = "1h",
    changed: Annotated[
        float, typer.Option(min=0, max=1, help="Fraction of entities that change in that time.")
    ] = 0.01,
    availability: Annotated[
        float, typer.Option(min=0, max=0.999999, help="Availability target, as a fraction.")
    ] = 0.9999,
    node_availability: Annotated[
        float, typer.Option(min=0.5, max=1, help="Fraction of time that a node is up.")
    ] = 0.999,
    measured: Annotated[
        Path | None,
        typer.Option(help="A `tondo bench` report from your hardware.", exists=True),
    ] = None,
    prices: Annotated[
        Path | None, typer.Option(help="A YAML file of node sizes and prices.", exists=True)
    ] = None,
    json: Annotated[bool, typer.Option("--json", help="Alias for -o json.")] = False,
    output: OutputOption = Output.table,
) -> None:
    """Estimate a workload's nodes, storage, costs and bottlenecks."""
    from tondo.app.cluster.capacity.commands.text import format_plan_lines
    from tondo.app.cluster.capacity.results import Workload
    from tondo.app.cluster.capacity.service.measurements import load_measurements
    from tondo.app.cluster.capacity.service.plan import plan_capacity
    from tondo.app.cluster.capacity.service.prices import load_prices
    from tondo.app.cluster.capacity.service.serving import BENCHMARK_FEATURES, BENCHMARK_VIEWS
    from tondo.app.installation.settings import load_settings
    from tondo.features.durations import parse_duration

    settings = load_settings()
    with usage():
        measurements, price_table = load_measurements(measured), load_prices(prices)
        retention_days = parse_duration(retention) / 86_400e6
        refresh_interval_s = parse_duration(refresh_every) / 1e6
        if refresh_interval_s <= 0:
            raise BadInput("--refresh-every must be positive", "Try --refresh-every 1h.")
    workload = Workload(
        predictions_per_s=predictions_per_s,
        features=features,
        views=views or min(features, math.ceil(features * BENCHMARK_VIEWS / BENCHMARK_FEATURES)),
        entities=entities,
        exponent=skew,
        hit_rate=hit_rate,
        models=models,
        model_bytes=model_bytes,
        log_rate=settings.serving.log_rate if log_rate is None else log_rate,
        events_per_s=events_per_s,
        event_bytes=event_bytes or measurements["writers.event_bytes"],
        retention_days=retention_days,
        availability=availability,
        node_availability=node_availability,
        events_per_entity=events_per_entity,
        changed_fraction=changed,
        refresh_interval_s=refresh_interval_s,
    )
    plan = plan_capacity(workload, measurements, price_table, settings)
    show_result(
        _plan_to_json(workload, plan, price_table.currency),
        Output.json if json else output,
        lambda: "\n".join(format_plan_lines(workload, plan, price_table)),
    )


def _plan_to_json(workload: Workload, plan: CapacityEstimate, currency: str) -> CapacityPlan:
    """Converts a plan to its JSON representation."""
    reads, loads = plan.replicas.reads, plan.materialization
    return {
        "load": workload,
        "replicas": {"number": plan.replicas.number, "cpu_us": round(plan.replicas.cpu_us, 1)},
        "reads": {
            "replica_cache_hit_rate": round(1 - reads.redis.missing, 4),
            "redis_per_s": round(workload.predictions_per_s * reads.redis.read_by),
            "cassandra_per_s": round(workload.predictions_per_s * reads.cassandra.read_by),
        },
        "nodes": [
            {
                "kind": node_group.kind,
                "number": node_group.number,
                "spare": node_group.spare,
                "cpus": node_group.cpus,
                "bytes": node_group.bytes,
                "decided_by": node_group.decided_by,
                "monthly": cost,
            }
            for node_group, cost in zip(plan.nodes, plan.monthly, strict=True)
        ],
        "storage": {"bytes": round(plan.storage_bytes), "monthly": plan.storage_monthly},
        "materialization": {
            "full_load_cpu_s": round(loads.full_load_cpu_s, 1),
            "refresh_cpu_s": round(loads.refresh_cpu_s, 1),
            "incremental": loads.is_incremental,
            "cpus": round(loads.cpus, 3),
            "writes_per_s": round(loads.writes_per_s, 1),
        },
        "monthly": plan.total,
        "currency": currency,
        "limits": list(plan.limits),
        "measured": list(plan.measured),
    }
