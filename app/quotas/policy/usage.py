"""What the projects may use at most, and how much they use."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase

from tondo.app.catalog.resources import Resource, Stored
from tondo.app.catalog.specs import QuotaSpec
from tondo.features.durations import DAY, HOUR, SECOND

WINDOW = 30 * DAY
"""The time in which the hours of trainings are added up."""
_CPU, _GPU = "cpuSeconds", "gpuSeconds"


@dataclass(frozen=True, slots=True)
class Used:
    """The trainings that a project has now, and the hours that those of the ``WINDOW`` took."""

    trainings: int = 0
    cpu_hours: float = 0.0
    gpu_hours: float = 0.0

    def data(self) -> dict[str, float]:
        """As JSON-able data."""
        return {
            "trainings": self.trainings,
            "cpuHours": round(self.cpu_hours, 2),
            "gpuHours": round(self.gpu_hours, 2),
        }


def quotas_of(quotas: Iterable[Resource], project: str) -> Mapping[str, QuotaSpec]:
    """Those of the quotas that hold for a project, by address."""
    specs = {quota.address: QuotaSpec.model_validate(quota.spec) for quota in quotas}
    return {name: spec for name, spec in specs.items() if fnmatchcase(project, spec.given)}


def used(runs: Iterable[Stored], open_runs: Collection[str], now: int) -> Used:
    """What the runs of a project use; ``open_runs`` are those that have not ended."""
    recent = [run.status.detail for run in runs if run.created_at >= now - WINDOW]
    cpu, gpu = (sum(each.get(name) or 0.0 for each in recent) for name in (_CPU, _GPU))
    return Used(len(open_runs), cpu * SECOND / HOUR, gpu * SECOND / HOUR)


def spent(quotas: Mapping[str, QuotaSpec], project: str, now: Used) -> str:
    """Why a project cannot begin another training; empty if it can."""
    for address, quota in sorted(quotas.items()):
        if quota.trainings is not None and now.trainings >= quota.trainings:
            many = f"{now.trainings} of {quota.trainings} trainings are running"
            return f"{many} in project {project} ({address})"
        hours = ((now.cpu_hours, quota.cpu_hours, "CPU"), (now.gpu_hours, quota.gpu_hours, "GPU"))
        for total, allowed, kind in hours:
            if allowed is not None and total >= allowed:
                shown = f"{total:,.1f}" if total >= 1 else f"{total:.3g}"
                much = f"{shown} of {allowed:,g} {kind} hours in 30 days"
                return f"project {project} has used {much} ({address})"
    return ""


def deployments_of(resources: Iterable[Resource]) -> Counter[str]:
    """The number of deployments of each project."""
    return Counter(resource.project for resource in resources if resource.kind == "Deployment")
