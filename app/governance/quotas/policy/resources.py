"""Per-project limits on resource counts and on the model tier."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from tondo.app.catalog.resources import Resource, is_default_monitor
from tondo.app.errors import QuotaTooSmall
from tondo.app.governance.quotas.policy.usage import quotas_for_project
from tondo.features.definitions.sources import Source
from tondo.features.findings import Finding
from tondo.serving.inputs.policy import DEFAULT_TIER

_QUOTA_FIELDS: Mapping[str, str] = {
    "Deployment": "deployments",
    "FeatureView": "views",
    "Monitor": "monitors",
    "RequestView": "views",
    "Schedule": "schedules",
    "Source": "sources",
}
"""The quota field that limits each resource kind."""
PARTITIONS_FIELD = "partitions"
DEFAULT_RESOURCE_LIMITS: Mapping[str, int] = {
    PARTITIONS_FIELD: 256,
    "monitors": 10_000,
    "schedules": 1_000,
    "sources": 10_000,
    "views": 20_000,
}
"""Default limits that protect other projects from accidental overuse."""
_ResourceCounts = Counter[tuple[str, str]]


@dataclass(frozen=True, slots=True)
class _LimitViolation:
    """A resource count that exceeds a project's quota or the default limit."""

    project: str
    what: str
    count: int
    limit: int
    address: str


def check_limits(old_resources: Iterable[Resource], new_resources: Sequence[Resource]) -> None:
    """Raises QuotaTooSmall if a change increases a resource count beyond its limit."""
    old_counts = _count_resources(list(old_resources))
    for violation in _find_violations(new_resources):
        if violation.count > old_counts[violation.project, violation.what]:
            raise QuotaTooSmall(
                f"project {violation.project} is limited to {violation.limit:,} {violation.what} "
                f"({violation.address}), but would have {violation.count:,}",
                "Delete unused resources, or ask an operator to raise the quota.",
            )


def check_tiers(old_resources: Iterable[Resource], new_resources: Sequence[Resource]) -> None:
    """Raises QuotaTooSmall if a change gives a project a higher tier than its quota allows."""
    old_tiers = _project_tiers(old_resources)
    quotas = [resource for resource in new_resources if resource.kind == "Quota"]
    for name, tier in _project_tiers(new_resources).items():
        for address, quota in quotas_for_project(quotas, name).items():
            if quota.tier is not None and tier < min(quota.tier, old_tiers.get(name, 4)):
                raise QuotaTooSmall(
                    f"project {name} is limited to tier {quota.tier} ({address}), "
                    f"but requests tier {tier}",
                    f"Set tier: {quota.tier} in project.yaml, or ask an operator.",
                )


def over_limit_warnings(resources: Sequence[Resource]) -> Iterator[Finding]:
    """Yields a warning for each limit that a project exceeds."""
    for violation in _find_violations(resources):
        usage = f"project {violation.project} has {violation.count:,} {violation.what}"
        yield Finding(
            "over-quota",
            f"{usage}, more than {violation.address} allows",
            subject=violation.address,
        )


def _project_tiers(resources: Iterable[Resource]) -> dict[str, int]:
    """Returns each project's tier, using the default if it has no Project resource."""
    tiers: dict[str, int] = {}
    for resource in resources:
        if resource.kind == "Project":
            tiers[resource.name] = resource.spec["tier"]
        elif resource.kind in ("Chain", "Deployment"):
            tiers.setdefault(resource.project, DEFAULT_TIER)
    return tiers


def _default_monitor_addresses(resources: Sequence[Resource]) -> set[str]:
    """Returns the addresses of the automatically created monitors, one per deployed version."""
    deployment_specs = (resource.spec for resource in resources if resource.kind == "Deployment")
    version_counts = Counter(
        family for family, _ in {(d["family"], d.get("version")) for d in deployment_specs}
    )
    addresses = set()
    for monitor in filter(is_default_monitor, resources):
        if version_counts[monitor.spec["family"]] > 0:
            version_counts[monitor.spec["family"]] -= 1
            addresses.add(monitor.address)
    return addresses


def _count_resources(resources: Sequence[Resource]) -> _ResourceCounts:
    """Counts resources by project and quota field, including stream partitions."""
    counts: _ResourceCounts = Counter()
    exempt_addresses = _default_monitor_addresses(resources)
    for resource in resources:
        if resource.address in exempt_addresses:
            continue
        if field := _QUOTA_FIELDS.get(resource.kind):
            counts[resource.project, field] += 1
        if isinstance(source := resource.definition, Source) and source.stream:
            counts[resource.project, PARTITIONS_FIELD] += source.partitions
    return counts


def _find_violations(resources: Sequence[Resource]) -> Iterator[_LimitViolation]:
    quotas = [resource for resource in resources if resource.kind == "Quota"]
    counts = _count_resources(resources)
    quotas_by_project = {project: quotas_for_project(quotas, project) for project, _ in counts}
    for (project, field), count in counts.items():
        values = {name: getattr(quota, field) for name, quota in quotas_by_project[project].items()}
        explicit_limits = {name: limit for name, limit in values.items() if limit is not None}
        default_limits = (
            {"the default limit": DEFAULT_RESOURCE_LIMITS[field]}
            if field in DEFAULT_RESOURCE_LIMITS
            else {}
        )
        for address, limit in (explicit_limits or default_limits).items():
            if count > limit:
                yield _LimitViolation(project, field, count, limit, address)
