"""How many resources of each kind the projects may have, and how important their models may be."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from tondo.app.catalog.resources import Resource, is_default_monitor
from tondo.app.errors import QuotaTooSmall
from tondo.app.quotas.policy.usage import quotas_of
from tondo.features.definitions.sources import Source
from tondo.serving.inputs.policy import USUAL_TIER

_WORDS: Mapping[str, str] = {
    "Deployment": "deployments",
    "FeatureView": "views",
    "Monitor": "monitors",
    "RequestView": "views",
    "Schedule": "schedules",
    "Source": "sources",
}
"""What quotas call the resources of each kind."""
PARTITIONS = "partitions"
USUAL: Mapping[str, int] = {
    PARTITIONS: 256,
    "monitors": 10_000,
    "schedules": 1_000,
    "sources": 10_000,
    "views": 20_000,
}
"""The limits of projects without a quota: more is rather a mistake, and would harm the others."""
_Amounts = Counter[tuple[str, str]]


@dataclass(frozen=True, slots=True)
class _Excess:
    """That a project has more of something than a quota, or the usual limit, allows."""

    project: str
    what: str
    count: int
    limit: int
    address: str


def check_limits(before: Iterable[Resource], after: Sequence[Resource]) -> None:
    """Raises QuotaTooSmall if a change adds something to a project that has enough of it."""
    former = _amounts(list(before))
    for excess in _excesses(after):
        if excess.count > former[excess.project, excess.what]:
            raise QuotaTooSmall(
                f"project {excess.project} may have {excess.limit:,} {excess.what} "
                f"({excess.address}), but would have {excess.count:,}",
                "Delete unused ones, or ask an operator to raise the quota.",
            )


def check_tiers(before: Iterable[Resource], after: Sequence[Resource]) -> None:
    """Raises QuotaTooSmall if a project becomes more important than a quota allows."""
    former = _tiers(before)
    quotas = [resource for resource in after if resource.kind == "Quota"]
    for name, tier in _tiers(after).items():
        for address, quota in quotas_of(quotas, name).items():
            if quota.tier is not None and tier < min(quota.tier, former.get(name, 4)):
                raise QuotaTooSmall(
                    f"project {name} may have tier {quota.tier} at best ({address}), not {tier}",
                    f"Set tier: {quota.tier} in project.yaml, or ask an operator.",
                )


def over(resources: Sequence[Resource]) -> Iterator[str]:
    """Warnings for projects that have more than they may."""
    for excess in _excesses(resources):
        has = f"project {excess.project} has {excess.count:,} {excess.what}"
        yield f"{has}, {excess.address} allows fewer"


def _tiers(resources: Iterable[Resource]) -> dict[str, int]:
    """The tier of each project. One that serves models without a Project has the default."""
    tiers: dict[str, int] = {}
    for resource in resources:
        if resource.kind == "Project":
            tiers[resource.name] = resource.spec["tier"]
        elif resource.kind in ("Chain", "Deployment"):
            tiers.setdefault(resource.project, USUAL_TIER)
    return tiers


def _default_monitors(resources: Sequence[Resource]) -> set[str]:
    """The addresses of the monitors that the platform adds, one for each deployed version."""
    deployments = (each.spec for each in resources if each.kind == "Deployment")
    deployed = Counter(
        family for family, _ in {(d["family"], d.get("version")) for d in deployments}
    )
    addresses = set()
    for monitor in filter(is_default_monitor, resources):
        if deployed[monitor.spec["family"]] > 0:
            deployed[monitor.spec["family"]] -= 1
            addresses.add(monitor.address)
    return addresses


def _amounts(resources: Sequence[Resource]) -> _Amounts:
    """How many of each kind the projects have; streams have as many actors as partitions."""
    amounts: _Amounts = Counter()
    free = _default_monitors(resources)
    for resource in resources:
        if resource.address in free:
            continue
        if word := _WORDS.get(resource.kind):
            amounts[resource.project, word] += 1
        if isinstance(source := resource.definition, Source) and source.stream:
            amounts[resource.project, PARTITIONS] += source.partitions
    return amounts


def _excesses(resources: Sequence[Resource]) -> Iterator[_Excess]:
    quotas = [resource for resource in resources if resource.kind == "Quota"]
    amounts = _amounts(resources)
    limits = {project: quotas_of(quotas, project) for project, _ in amounts}
    for (project, what), count in amounts.items():
        chosen = {name: getattr(quota, what) for name, quota in limits[project].items()}
        given = {name: limit for name, limit in chosen.items() if limit is not None}
        usual = {"the usual limit": USUAL[what]} if what in USUAL else {}
        for address, limit in (given or usual).items():
            if count > limit:
                yield _Excess(project, what, count, limit, address)
