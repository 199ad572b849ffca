"""Estimates the cost of loading and refreshing views in the online store."""

from __future__ import annotations

from dataclasses import dataclass

from tondo.app.cluster.capacity.results import Workload
from tondo.app.cluster.capacity.service.measurements import Measurements
from tondo.features.online.loading.incremental import max_incremental_rows

_BENCHMARK_FEATURES = 12


@dataclass(frozen=True, slots=True)
class MaterializationEstimate:
    """The CPU seconds of one view's full load and refresh, and the average load of all views."""

    full_load_cpu_s: float
    refresh_cpu_s: float
    is_incremental: bool
    cpus: float
    writes_per_s: float


def plan_materialization(workload: Workload, benchmarks: Measurements) -> MaterializationEstimate:
    """Scales the benchmark's view linearly, assuming one new event per changed entity."""
    seconds_per_us = max(1.0, workload.features / workload.views / _BENCHMARK_FEATURES) / 1e6
    events = workload.entities * workload.events_per_entity
    changed_entities = workload.entities * workload.changed_fraction
    full_load_cpu_s = events * benchmarks["growth.full_load_cpu_us_per_event"] * seconds_per_us
    is_incremental = changed_entities <= max_incremental_rows(int(events))
    if is_incremental:
        writes = changed_entities
        refresh_cpu_s = writes * benchmarks["growth.refresh_cpu_us_per_entity"] * seconds_per_us
    else:
        writes, refresh_cpu_s = workload.entities, full_load_cpu_s
    refreshes_per_s = workload.views / workload.refresh_interval_s
    return MaterializationEstimate(
        full_load_cpu_s=full_load_cpu_s,
        refresh_cpu_s=refresh_cpu_s,
        is_incremental=is_incremental,
        cpus=refresh_cpu_s * refreshes_per_s,
        writes_per_s=writes * refreshes_per_s,
    )
