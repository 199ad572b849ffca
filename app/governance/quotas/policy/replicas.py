"""Per-project limits on the CPUs and GPUs that dedicated replicas may reserve."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence

from tondo.app.catalog.resources import Resource
from tondo.app.catalog.specs import DeploymentSpec
from tondo.app.errors import QuotaTooSmall
from tondo.app.governance.quotas.policy.usage import quotas_for_project
from tondo.features.findings import Finding

_UNITS = {"serving_cpus": "CPUs", "serving_gpus": "GPUs"}


def check_replica_quotas(
    old_resources: Iterable[Resource], new_resources: Sequence[Resource]
) -> None:
    """Raises QuotaTooSmall if a change raises a project's reservations beyond its quota."""
    old_deployments = _dedicated_deployments(old_resources)
    deployments = _dedicated_deployments(new_resources)
    for project, address, field, limit in _limits(new_resources):
        old_amounts = _reservations(old_deployments, project, field)
        amounts = _reservations(deployments, project, field)
        prefix = f"project {project} is limited to {limit:g} serving {_UNITS[field]} ({address})"
        for deployment, amount in amounts.items():
            if amount is None and old_amounts.get(deployment, 0) is not None:
                raise QuotaTooSmall(
                    f"{prefix}, but {deployment} does not state how many it needs",
                    "Set cpus and max_replicas in the deployment.",
                )
        if (total := _total(amounts.values())) > max(limit, _total(old_amounts.values())):
            raise QuotaTooSmall(
                f"{prefix}, but its replicas could reserve {total:g}",
                "Use fewer or smaller replicas, or ask an operator to raise the quota.",
            )


def replica_quota_warnings(resources: Sequence[Resource]) -> Iterator[Finding]:
    """Yields warnings about deployments that predate a quota, and exceed or escape it."""
    deployments = _dedicated_deployments(resources)
    for project, address, field, limit in _limits(resources):
        amounts = _reservations(deployments, project, field)
        for deployment in (name for name, amount in amounts.items() if amount is None):
            yield Finding(
                "over-quota",
                f"{address} does not count {deployment} until it sets cpus and max_replicas",
                subject=address,
            )
        if (total := _total(amounts.values())) > limit:
            usage = f"project {project} can reserve {total:g} serving {_UNITS[field]}"
            yield Finding("over-quota", f"{usage}, more than {address} allows", subject=address)


def replica_usage(resources: Sequence[Resource], quota: Resource, project: str) -> dict[str, float]:
    """Returns a project's maximum reservations, for the limits that a quota sets."""
    return {
        key: _total(_reservations(_dedicated_deployments(resources), project, field).values())
        for field, key in (("serving_cpus", "servingCpus"), ("serving_gpus", "servingGpus"))
        if field in quota.spec
    }


def _dedicated_deployments(resources: Iterable[Resource]) -> list[Resource]:
    deployments = (resource for resource in resources if resource.kind == "Deployment")
    return [each for each in deployments if each.spec.get("replicas", "shared") != "shared"]


def _limits(resources: Sequence[Resource]) -> Iterator[tuple[str, str, str, float]]:
    """Yields (project, quota address, field, limit) for projects with dedicated replicas."""
    quotas = [resource for resource in resources if resource.kind == "Quota"]
    for project in sorted({each.project for each in _dedicated_deployments(resources)}):
        for address, quota in quotas_for_project(quotas, project).items():
            for field in _UNITS:
                if (limit := getattr(quota, field)) is not None:
                    yield project, address, field, limit


def _reservations(
    deployments: Iterable[Resource], project: str, field: str
) -> dict[str, float | None]:
    """Returns each deployment's maximum reservation, or None if it depends on the settings."""
    amounts: dict[str, float | None] = {}
    for deployment in (each for each in deployments if each.project == project):
        spec = DeploymentSpec.model_validate(deployment.spec)
        count = spec.replica_limits.maximum or 0
        if field == "serving_gpus":
            amounts[deployment.address] = (spec.gpus * count or None) if spec.gpus else 0
        else:
            amounts[deployment.address] = (spec.cpus or 0) * count or None
    return amounts


def _total(amounts: Iterable[float | None]) -> float:
    return round(math.fsum(amount or 0 for amount in amounts), 6)
