"""Computes a project's training usage and checks it against quotas."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase

from tondo.app.catalog.resources import Resource, StoredResource
from tondo.app.catalog.specs import QuotaSpec
from tondo.features.durations import DAY, HOUR, SECOND

USAGE_WINDOW = 30 * DAY
"""The rolling window over which training hours are summed."""
_CPU_SECONDS_KEY, _GPU_SECONDS_KEY = "cpuSeconds", "gpuSeconds"


@dataclass(frozen=True, slots=True)
class TrainingUsage:
    """A project's active training runs, and its CPU and GPU hours within ``USAGE_WINDOW``."""

    trainings: int = 0
    cpu_hours: float = 0.0
    gpu_hours: float = 0.0

    def data(self) -> dict[str, float]:
        """Returns the usage as JSON-serializable data."""
        return {
            "trainings": self.trainings,
            "cpuHours": round(self.cpu_hours, 2),
            "gpuHours": round(self.gpu_hours, 2),
        }


def quotas_for_project(quotas: Iterable[Resource], project: str) -> Mapping[str, QuotaSpec]:
    """Returns the quotas that apply to a project, by address."""
    specs = {quota.address: QuotaSpec.model_validate(quota.spec) for quota in quotas}
    return {name: spec for name, spec in specs.items() if fnmatchcase(project, spec.given)}


def training_usage(
    runs: Iterable[StoredResource], open_runs: Collection[str], now: int
) -> TrainingUsage:
    """Sums the usage of a project's runs. ``open_runs`` are the unfinished runs."""
    recent_details = [run.status.detail for run in runs if run.created_at >= now - USAGE_WINDOW]
    cpu_seconds, gpu_seconds = (
        sum(detail.get(name) or 0.0 for detail in recent_details)
        for name in (_CPU_SECONDS_KEY, _GPU_SECONDS_KEY)
    )
    return TrainingUsage(len(open_runs), cpu_seconds * SECOND / HOUR, gpu_seconds * SECOND / HOUR)


def exhausted_quota_reason(
    quotas: Mapping[str, QuotaSpec], project: str, usage: TrainingUsage
) -> str:
    """Returns the reason why a project cannot start another run, or an empty string."""
    for address, quota in sorted(quotas.items()):
        if quota.trainings is not None and usage.trainings >= quota.trainings:
            run_usage = f"{usage.trainings} of {quota.trainings} training runs are active"
            return f"{run_usage} in project {project} ({address})"
        hour_limits = (
            (usage.cpu_hours, quota.cpu_hours, "CPU"),
            (usage.gpu_hours, quota.gpu_hours, "GPU"),
        )
        for used_hours, limit, kind in hour_limits:
            if limit is not None and used_hours >= limit:
                formatted_hours = f"{used_hours:,.1f}" if used_hours >= 1 else f"{used_hours:.3g}"
                hour_usage = f"{formatted_hours} of {limit:,g} {kind} hours in 30 days"
                return f"project {project} has used {hour_usage} ({address})"
    return ""


def count_deployments(resources: Iterable[Resource]) -> Counter[str]:
    """Counts deployments per project."""
    return Counter(resource.project for resource in resources if resource.kind == "Deployment")
